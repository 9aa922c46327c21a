//! Reads the standard variables that the OpenTelemetry libraries leave to the program.

use std::path::PathBuf;
use std::time::Duration;

use opentelemetry_otlp::{
    OTEL_EXPORTER_OTLP_PROTOCOL_HTTP_PROTOBUF as PROTOCOL, OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT,
};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExportSettings {
    pub(super) service_name: Option<String>,
    /// Limits each request to the collector.
    pub(super) timeout: Duration,
    /// A PEM file that replaces the system's certificate authorities.
    pub(super) certificate: Option<PathBuf>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnsupportedExport {
    #[error(
        "the protocol {0} is not supported; set OTEL_EXPORTER_OTLP_TRACES_PROTOCOL to {PROTOCOL}, and \
         use the collector's port for HTTP, usually 4318"
    )]
    Protocol(String),
    #[error("OTEL_TRACES_EXPORTER is {0}, but the only supported exporter is otlp")]
    Exporter(String),
    #[error("client certificates are not supported; authenticate with OTEL_EXPORTER_OTLP_HEADERS")]
    ClientCertificate,
}

impl ExportSettings {
    /// Returns `None` unless the variables name an endpoint or the exporter `otlp`. `variable` looks one up.
    pub(super) fn read(
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, UnsupportedExport> {
        // The specification treats an empty variable as unset.
        let value = |name: &str| variable(name).filter(|value| !value.is_empty());
        let of_otlp = |name: &str| {
            value(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| value(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let is = |text: &str, word: &str| text.trim().eq_ignore_ascii_case(word);

        if value("OTEL_SDK_DISABLED").is_some_and(|disabled| is(&disabled, "true")) {
            return Ok(None);
        }
        match value("OTEL_TRACES_EXPORTER") {
            Some(names) if names.split(',').any(|name| is(name, "otlp")) => {}
            Some(names) if is(&names, "none") => return Ok(None),
            Some(names) => return Err(UnsupportedExport::Exporter(names)),
            None if of_otlp("ENDPOINT").is_none() => return Ok(None),
            None => {}
        }
        if let Some(protocol) = of_otlp("PROTOCOL").filter(|protocol| !is(protocol, PROTOCOL)) {
            return Err(UnsupportedExport::Protocol(protocol));
        }
        if of_otlp("CLIENT_CERTIFICATE").is_some() {
            return Err(UnsupportedExport::ClientCertificate);
        }
        let timeout_ms = of_otlp("TIMEOUT").and_then(|text| text.parse::<u64>().ok());
        Ok(Some(Self {
            service_name: value("OTEL_SERVICE_NAME"),
            timeout: match timeout_ms {
                // In the specification, 0 means no limit. But a silent collector must not end the export for good.
                None | Some(0) => OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT,
                Some(timeout_ms) => Duration::from_millis(timeout_ms),
            },
            certificate: of_otlp("CERTIFICATE").map(PathBuf::from),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: &str = "EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318";

    /// `variables` has words such as `NAME=value`, without the prefix `OTEL_`.
    fn read(variables: &str) -> Result<Option<ExportSettings>, UnsupportedExport> {
        ExportSettings::read(|name| {
            let prefix = format!("{}=", name.strip_prefix("OTEL_")?);
            variables.split(' ').find_map(|word| word.strip_prefix(&prefix)).map(str::to_owned)
        })
    }

    #[test]
    fn export_needs_an_endpoint_or_the_exporter() {
        for on in [ENDPOINT, "EXPORTER_OTLP_TRACES_ENDPOINT=x", "TRACES_EXPORTER=console,OTLP"] {
            assert!(read(on).unwrap().is_some(), "{on}");
        }
        for off in [
            "",
            "EXPORTER_OTLP_ENDPOINT=",
            "SERVICE_NAME=shop TRACES_SAMPLER=always_on EXPORTER_OTLP_PROTOCOL=grpc",
            "EXPORTER_OTLP_METRICS_ENDPOINT=x",
            &format!("{ENDPOINT} SDK_DISABLED=TRUE"),
            &format!("{ENDPOINT} TRACES_EXPORTER=none"),
        ] {
            assert_eq!(read(off), Ok(None), "{off}");
        }
    }

    #[test]
    fn unsupported_export_is_named() {
        for (variable, expected) in [
            ("EXPORTER_OTLP_PROTOCOL=grpc", UnsupportedExport::Protocol("grpc".to_owned())),
            ("TRACES_EXPORTER=zipkin", UnsupportedExport::Exporter("zipkin".to_owned())),
            ("EXPORTER_OTLP_CLIENT_CERTIFICATE=a.pem", UnsupportedExport::ClientCertificate),
        ] {
            assert_eq!(read(&format!("{ENDPOINT} {variable}")), Err(expected));
        }
    }

    #[test]
    fn variable_for_traces_overrides_the_general_one() {
        let general = "EXPORTER_OTLP_PROTOCOL=grpc EXPORTER_OTLP_TIMEOUT=5";
        let own = "EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf EXPORTER_OTLP_TRACES_TIMEOUT=7";
        let settings = read(&format!("{ENDPOINT} {general} {own}")).unwrap().unwrap();
        assert_eq!(settings.timeout, Duration::from_millis(7));
    }
}
