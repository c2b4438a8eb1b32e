//! Imitates cold storage, which the real test servers lack. It follows `RestoreObject`, `HeadObject` and
//! `GetObject` in the Amazon S3 API Reference.

use std::collections::BTreeMap;

use super::proxy::Fault;

/// Where the cold objects are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColdClass {
    Glacier,
    /// Glacier Deep Archive, which has no recall tier `Expedited`.
    DeepArchive,
    /// The first archive tier of Intelligent-Tiering, which accepts no `Days`.
    TieredArchive,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recall {
    Running,
    Finished,
}

/// The storage of all copies and their side objects. Markers and the entries of the trash stay warm.
#[derive(Debug, Default)]
pub(super) struct ColdStorage {
    pub class: Option<ColdClass>,
    /// By the path of the object.
    recalls: BTreeMap<String, Recall>,
    /// The tier of each recall that has started.
    pub paid_tiers: Vec<String>,
}

/// The treatment of one request.
pub(super) enum Treatment {
    /// Passes the request on, and adds these header lines to the response.
    Forward(String),
    Respond(Fault),
}

impl ColdStorage {
    pub(super) fn finish_recalls(&mut self) {
        self.recalls.values_mut().for_each(|recall| *recall = Recall::Finished);
    }

    pub(super) fn expire_recalls(&mut self) {
        self.recalls.clear();
    }

    pub(super) fn treat(&mut self, request_line: &str, body: &[u8]) -> Treatment {
        let mut words = request_line.split(' ');
        let method = words.next().unwrap_or_default();
        let target = words.next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path.replace("%3A", ":");

        let is_copy = path.contains("/0x") && !path.contains("/trash/") && !path.contains("/uploads/");
        let (Some(class), true) = (self.class, is_copy) else { return Treatment::Forward(String::new()) };
        let recall = self.recalls.get(&path).copied();
        match method {
            "POST" if query.starts_with("restore") => {
                Treatment::Respond(self.restore(class, path, &String::from_utf8_lossy(body)))
            }
            "GET" if recall != Some(Recall::Finished) => {
                Treatment::Respond(Fault::error(403, "InvalidObjectState"))
            }
            "GET" | "HEAD" => Treatment::Forward(header_lines(class, recall)),
            _ => Treatment::Forward(String::new()),
        }
    }

    fn restore(&mut self, class: ColdClass, path: String, request: &str) -> Fault {
        let tier = request.split_once("<Tier>").and_then(|(_, rest)| rest.split_once("</Tier>"));
        let tier = tier.map_or("Standard", |(tier, _)| tier);
        let needs_days = class != ColdClass::TieredArchive;
        if request.contains("<Days>") != needs_days
            || (class == ColdClass::DeepArchive && tier == "Expedited")
        {
            return Fault::error(400, "InvalidArgument");
        }

        match self.recalls.get(&path) {
            Some(Recall::Running) => Fault::error(409, "RestoreAlreadyInProgress"),
            Some(Recall::Finished) if needs_days => Fault::Respond(200, String::new()),
            Some(Recall::Finished) => Fault::error(403, "ObjectAlreadyInActiveTierError"),
            None => {
                self.recalls.insert(path, Recall::Running);
                self.paid_tiers.push(tier.to_owned());
                Fault::Respond(202, String::new())
            }
        }
    }
}

fn header_lines(class: ColdClass, recall: Option<Recall>) -> String {
    let class_lines = match (class, recall) {
        (ColdClass::Glacier, _) => "x-amz-storage-class: GLACIER\r\n",
        (ColdClass::DeepArchive, _) => "x-amz-storage-class: DEEP_ARCHIVE\r\n",
        // The object has moved back to a warm tier.
        (ColdClass::TieredArchive, Some(Recall::Finished)) => {
            return "x-amz-storage-class: INTELLIGENT_TIERING\r\n".to_owned();
        }
        (ColdClass::TieredArchive, _) => {
            "x-amz-storage-class: INTELLIGENT_TIERING\r\nx-amz-archive-status: ARCHIVE_ACCESS\r\n"
        }
    };
    let restore_line = match recall {
        None => "",
        Some(Recall::Running) => "x-amz-restore: ongoing-request=\"true\"\r\n",
        Some(Recall::Finished) => {
            "x-amz-restore: ongoing-request=\"false\", expiry-date=\"Fri, 01 Jan 2100 00:00:00 GMT\"\r\n"
        }
    };
    format!("{class_lines}{restore_line}")
}
