//! The error with which a node refuses a deployment or rollback, because the request has not accepted its objections.

pub use quorate_upgrade::{Namespace, Objection, ObjectionKind};

use crate::ErrorBody;

impl ErrorBody {
    /// Returns the refusal of `module`, such as `kv 0.2.0`. Returns `None` if `accepted` names each objection.
    pub fn of_objections(module: &str, verdict: &[Objection], accepted: &[String]) -> Option<Self> {
        let mut objections = verdict.to_vec();
        objections.retain(|objection| !objection.is_accepted(accepted));
        objections.sort_by(|one, other| one.kind.cmp(&other.kind));
        let (code, reason) = match objections.first()?.kind {
            ObjectionKind::Loss => ("module-loses-data", "would lose or change stored data"),
            ObjectionKind::BrokenInvariant => ("module-loses-data", "breaks an invariant"),
            ObjectionKind::BrokenClient => ("breaks-clients", "changes what clients see"),
            ObjectionKind::Outdated => ("module-outdated", "is outdated"),
            ObjectionKind::Pause => ("module-pause-too-long", "would make commands wait"),
            _ => ("module-loses-data", "may lose or change stored data"),
        };
        let mut message = format!("{module} {reason}");
        let mut options = Vec::new();
        for objection in &objections {
            // A name can come from stored JSON, and so can have line ends.
            let text = objection.to_string().replace('\n', "\\n");
            message += &format!("\n  {text}\n    {}", objection.remedy.replace('\n', "\\n"));
            let option =
                format!("--accept {}", shlex::try_quote(&objection.name).unwrap_or_default());
            if !options.contains(&option) {
                options.push(option);
            }
        }
        let hint = Some(format!("if you want this, repeat the command with {}", options.join(" ")));
        Some(Self { code: code.to_owned(), message, hint, leader: None, objections })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_the_option_for_each_open_objection() {
        let verdict = [
            Objection::new(ObjectionKind::BrokenClient, "client query all", "is gone", "keep it"),
            Objection::new(ObjectionKind::Loss, "cards.remark", "is erased", "keep it"),
            Objection::new(ObjectionKind::Pause, "long-pause", "9 s", "stage it"),
        ];
        let mut accepted = vec!["long-pause".to_owned(), "cards".to_owned()];
        let refusal = ErrorBody::of_objections("kv 2", &verdict, &accepted).unwrap();
        assert_eq!(refusal.code, "module-loses-data");
        let options = "with --accept cards.remark --accept 'client query all'";
        assert!(refusal.hint.unwrap().ends_with(options));

        accepted.extend(refusal.objections.into_iter().map(|objection| objection.name));
        assert_eq!(ErrorBody::of_objections("kv 2", &verdict, &accepted), None);
    }
}
