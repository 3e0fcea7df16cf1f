# The server and a configuration, nothing else: see docs/install.md.
FROM scratch
COPY nats-server nats-server.conf /
# The Helm chart runs `nats-server` without a path before it stops a pod.
ENV PATH=/usr/local/bin:/usr/bin:/bin:/
EXPOSE 4222 6222 8222
ENTRYPOINT ["/nats-server"]
CMD ["--config", "/nats-server.conf"]
