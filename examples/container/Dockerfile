# The server and a configuration, nothing else: see docs/install.md.
FROM scratch
# folders.tar holds an empty /tmp and /data with mode 1777, so that JetStream starts for any user. Without a
# shell, no other way to set that mode works in every builder. An image for root alone can do without it.
ADD nats-server nats-server.conf *.tar /
# The Helm chart runs `nats-server` without a path before it stops a pod.
ENV PATH=/usr/local/bin:/usr/bin:/bin:/
EXPOSE 4222 6222 8222
ENTRYPOINT ["/nats-server"]
CMD ["--config", "/nats-server.conf"]
