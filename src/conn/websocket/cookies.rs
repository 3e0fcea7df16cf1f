//! Credentials that a browser sends in cookies.

use crate::base::secret::Secret;
use crate::config::websocket::WebsocketOptions;
use crate::wire::connect::Connect;
use crate::wire::websocket::handshake::Request;

/// The credentials in the configured cookies; empty where a cookie is absent.
#[derive(Debug, Default)]
pub struct Cookies {
    jwt: Secret,
    user: String,
    pass: Secret,
    token: Secret,
}

impl Cookies {
    /// The credentials of a request, if it has any.
    pub(super) fn of(request: &Request, options: &WebsocketOptions) -> Option<Box<Self>> {
        let mut cookies = Box::<Self>::default();
        let mut found = false;
        for (name, value) in request.cookies() {
            // An empty cookie name must not match an unset option.
            match name {
                "" => continue,
                name if name == options.jwt_cookie => cookies.jwt = value.into(),
                name if name == options.username_cookie => cookies.user = value.to_owned(),
                name if name == options.password_cookie => cookies.pass = value.into(),
                name if name == options.token_cookie => cookies.token = value.into(),
                _ => continue,
            }
            found = true;
        }
        found.then_some(cookies)
    }

    /// Fills in the credentials that the CONNECT omits.
    pub fn complete(&self, said: &mut Connect) {
        let complete = |said: &mut Secret, cookie: &Secret| {
            if said.is_empty() {
                said.clone_from(cookie);
            }
        };
        complete(&mut said.jwt, &self.jwt);
        complete(&mut said.pass, &self.pass);
        complete(&mut said.auth_token, &self.token);
        if said.user.is_empty() {
            said.user.clone_from(&self.user);
        }
    }
}
