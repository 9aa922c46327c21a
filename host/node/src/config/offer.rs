//! Lists the settings of a configuration that clients can notice.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use quorate_admin_api::Offer;

use super::{Config, Http, Users};

impl Config {
    pub(crate) fn offer(&self) -> Offer {
        let mut offer = Offer::default();
        add_limit(&mut offer, "gateway.connections-max", self.gateway.connections_max);
        let queued_bytes = self.gateway.queued_bytes_per_connection.get();
        add_limit(&mut offer, "gateway.queued-bytes-per-connection", queued_bytes);
        add_switch(&mut offer, "gateway.accept-version-1", self.gateway.accept_version_1);
        add_switch(&mut offer, "security.plain-clients", self.security.plain_clients);
        if let Some(address) = &self.listen.leader_proxy {
            add_port(&mut offer, "listen.leader-proxy", address.0);
        }
        if let Some(address) = self.listen.http {
            add_port(&mut offer, "listen.http", address);
            add_http(&mut offer, &self.http);
            add_users(&mut offer, &self.users);
        }
        offer
    }
}

fn add_http(offer: &mut Offer, http: &Http) {
    add_each(offer, "http.origins", &http.origins);
    add_limit(offer, "http.streams-max", http.streams_max);
    add_limit(offer, "http.live-queries-max", http.live_queries_max);
    add_switch(offer, "http.visitors", http.visitors);
    if http.visitors {
        add_limit(offer, "http.visitor-streams-max", http.visitor_streams_max);
    }
}

fn add_users(offer: &mut Offer, users: &Users) {
    let (Some(issuer), Some(audience)) = (&users.issuer, &users.audience) else { return };
    // Other claims would admit other users, or show the module something else. So these lists must be equal.
    let required_claims = Vec::from_iter(BTreeSet::from_iter(&users.required_claims));
    let claims = Vec::from_iter(BTreeSet::from_iter(&users.claims));
    offer.features.extend([
        format!("users.issuer = {issuer:?}"),
        format!("users.audience = {audience:?}"),
        format!("users.audience-claim = {:?}", users.audience_claim),
        format!("users.required-claims = {required_claims:?}"),
        format!("users.claims = {claims:?}"),
    ]);
    add_each(offer, "users.issuer-aliases", &users.issuer_aliases);
    add_limit(offer, "users.commands-per-second", users.commands_per_second);
    add_limit(offer, "users.requests-max", users.requests_max);
    add_limit(offer, "users.streams-max", users.streams_max);
    add_limit(offer, "users.body-max", users.body_max.get());
}

fn add_port(offer: &mut Offer, key: &str, address: SocketAddr) {
    offer.features.insert(key.to_owned());
    if !address.ip().is_loopback() {
        offer.features.insert(format!("{key} at an address that other hosts can reach"));
    }
}

fn add_switch(offer: &mut Offer, key: &str, is_on: bool) {
    if is_on {
        offer.features.insert(format!("{key} = true"));
    }
}

fn add_each(offer: &mut Offer, key: &str, values: &[String]) {
    offer.features.extend(values.iter().map(|value| format!("{value:?} in {key}")));
}

fn add_limit(offer: &mut Offer, key: &str, value: impl Into<u64>) {
    offer.limits.insert(key.to_owned(), value.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = r#"
        listen.http = "0.0.0.0:7450"
        http = { visitors = true, origins = ["https://a.example"], streams-max = 100 }
        users = { issuer = "https://login.example", audience = "shop", claims = ["role", "team"] }
    "#;

    fn lacking(new: &str) -> Vec<String> {
        let offer = |text: &str| toml::from_str::<Config>(text).unwrap().offer();
        offer(new).lacks(&offer(OLD))
    }

    #[test]
    fn each_setting_that_takes_something_from_clients_is_named() {
        for (old, new, expected) in [
            ("0.0.0.0", "127.0.0.1", "listen.http at an address that other hosts can reach"),
            ("visitors = true", "visitors = false", "http.visitors = true"),
            ("a.example", "b.example", r#""https://a.example" in http.origins"#),
            ("100", "99", "http.streams-max of at least 100"),
            ("login.example", "other.example", r#"users.issuer = "https://login.example""#),
            (r#""role", "#, "", r#"users.claims = ["role", "team"]"#),
            ("claims =", r#"required-claims = ["scp"], claims ="#, "users.required-claims = []"),
        ] {
            assert_eq!(lacking(&OLD.replace(old, new)), [expected]);
        }
        assert!(lacking("").contains(&"listen.http".to_owned()));
    }

    #[test]
    fn other_addresses_and_a_larger_offer_lack_nothing() {
        for (old, new) in [
            ("0.0.0.0:7450", "10.0.2.1:8450"),
            ("origins = [", r#"origins = ["https://b.example", "#),
            ("100", "101"),
            (r#""role", "team""#, r#""team", "role""#),
        ] {
            assert_eq!(lacking(&OLD.replace(old, new)), [""; 0], "{new}");
        }
    }
}
