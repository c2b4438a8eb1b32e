//! Writes the end of a run as two JSON fields, because earlier versions of coordinatool reject an unknown
//! value in the field `end`.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::rule::RunEnd;

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Fields {
    /// How the run has ended. A newer value is replaced by the closest value that all versions can read.
    end: Option<RunEnd>,
    /// How the run has ended exactly. Present only if `end` is an approximation.
    #[serde(skip_serializing_if = "Option::is_none")]
    end_detail: Option<Detail>,
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RunEndDetail")]
enum Detail {
    AboveWatermark,
    SpaceNotFreed,
    /// A detail that only a later version knows.
    #[serde(other)]
    Unknown,
}

pub(crate) fn serialize<S: Serializer>(end: &Option<RunEnd>, serializer: S) -> Result<S::Ok, S::Error> {
    let (end, end_detail) = match *end {
        Some(RunEnd::AboveWatermark) => (Some(RunEnd::Completed), Some(Detail::AboveWatermark)),
        Some(RunEnd::SpaceNotFreed) => (Some(RunEnd::OutOfCandidates), Some(Detail::SpaceNotFreed)),
        end => (end, None),
    };
    Fields { end, end_detail }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<RunEnd>, D::Error> {
    let Fields { end, end_detail } = Fields::deserialize(deserializer)?;
    Ok(match end_detail {
        Some(Detail::AboveWatermark) => Some(RunEnd::AboveWatermark),
        Some(Detail::SpaceNotFreed) => Some(RunEnd::SpaceNotFreed),
        Some(Detail::Unknown) | None => end,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::rule::RunReport;

    #[test]
    fn the_field_end_has_only_released_values_and_nothing_is_lost() {
        let cases = [
            (None, Value::Null),
            (Some(RunEnd::Capped), json!("capped")),
            (Some(RunEnd::AboveWatermark), json!("completed")),
            (Some(RunEnd::SpaceNotFreed), json!("out_of_candidates")),
        ];
        for (end, released_value) in cases {
            let report = RunReport { end, ..RunReport::default() };
            let written = serde_json::to_value(&report).unwrap();
            assert_eq!(written["end"], released_value);
            assert_eq!(serde_json::from_value::<RunReport>(written).unwrap(), report);
        }
    }

    #[test]
    fn an_unknown_detail_is_ignored() {
        let report: RunReport =
            serde_json::from_value(json!({"end": "capped", "end_detail": "later"})).unwrap();
        assert_eq!(report.end, Some(RunEnd::Capped));
    }
}
