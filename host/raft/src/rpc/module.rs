//! Messages that ask if a node has loaded a module, before the module is activated.

use bytes::Bytes;
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};
use quorate_core::module::ModuleHash;

use super::Error;

/// Longer details of a rejection are cut.
const DETAIL_BYTES_MAX: usize = 4 << 10;

/// Progress of a node in loading a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// The code is compiled and in memory.
    Ready,
    /// The module is being checked and compiled.
    Loading,
    /// Some chunks of the module are missing.
    Absent,
    /// The module breaks a rule of admission.
    Rejected {
        /// Stable code of the rule.
        code: String,
        detail: String,
    },
    /// The node has a problem of its own.
    Failed(String),
}

impl Readiness {
    pub fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        match self {
            Self::Ready => out.u8(1),
            Self::Loading => out.u8(2),
            Self::Absent => out.u8(3),
            Self::Rejected { code, detail } => out.u8(4).bytes(code.as_bytes()).bytes(cut(detail)),
            Self::Failed(why) => out.u8(5).bytes(cut(why)),
        };
        out.finish().into()
    }

    pub fn decode(answer: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(answer);
        let readiness = match input.u8()? {
            1 => Self::Ready,
            2 => Self::Loading,
            3 => Self::Absent,
            4 => {
                Self::Rejected { code: input.text()?.to_owned(), detail: input.text()?.to_owned() }
            }
            5 => Self::Failed(input.text()?.to_owned()),
            other => {
                return Err(DecodeError::Unknown { what: "readiness", value: other.into() }.into());
            }
        };
        input.finish()?;
        Ok(readiness)
    }
}

fn cut(text: &str) -> &[u8] {
    &text.as_bytes()[..text.floor_char_boundary(DETAIL_BYTES_MAX)]
}

pub fn ask_ready(hash: ModuleHash) -> Bytes {
    Bytes::copy_from_slice(&hash.0)
}

pub fn asked_ready(body: &[u8]) -> Result<ModuleHash, Error> {
    let mut input = RecordReader::new(body);
    let hash = ModuleHash(input.array()?);
    input.finish()?;
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_messages_are_encoded_and_decoded() {
        let hash = ModuleHash([7; 32]);
        assert_eq!(asked_ready(&ask_ready(hash)).unwrap(), hash);
        assert!(asked_ready(&[7; 31]).is_err() && asked_ready(&[7; 33]).is_err());
        for readiness in [
            Readiness::Ready,
            Readiness::Loading,
            Readiness::Absent,
            Readiness::Rejected { code: "module-import".to_owned(), detail: "wasi".to_owned() },
            Readiness::Failed("no memory".to_owned()),
        ] {
            let bytes = readiness.encode();
            assert_eq!(Readiness::decode(&bytes).unwrap(), readiness);
            assert!(Readiness::decode(&[&bytes[..], &[0]].concat()).is_err());
            assert!(Readiness::decode(&bytes[..bytes.len() - 1]).is_err());
        }
        assert!(Readiness::decode(&[6]).is_err());
    }

    #[test]
    fn a_long_detail_is_cut_at_a_character() {
        let long = Readiness::Failed("é".repeat(DETAIL_BYTES_MAX));
        let Readiness::Failed(why) = Readiness::decode(&long.encode()).unwrap() else {
            panic!("another answer");
        };
        assert_eq!(why.len(), DETAIL_BYTES_MAX);
    }
}
