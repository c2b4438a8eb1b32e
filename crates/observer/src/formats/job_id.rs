//! Finds the uid and the host in a job id, from the format in the parameter `jobid_name`
//! (`jobid_interpret_string`, lustre/obdclass/jobid.c).

/// Lustre's default `jobid_name`, and the format of `jobid_var=procname_uid`.
pub const DEFAULT_FORMAT: &str = "%e.%u";

/// The position of `%u` among the fields of a job id.
#[derive(Debug, Clone, Copy)]
pub struct UserField {
    separator: char,
    fields_before: usize,
    fields_after: usize,
    counts_from_start: bool,
}

impl UserField {
    /// Returns `None` if `%u` is not a field of `format`.
    pub fn of(format: &str) -> Option<Self> {
        let (before, after) = format.split_once("%u")?;
        let separator = before.chars().next_back().or(after.chars().next()).unwrap_or('.');
        if format.split(separator).all(|field| field != "%u") {
            return None;
        }

        Some(Self {
            separator,
            fields_before: before.matches(separator).count(),
            fields_after: after.matches(separator).count(),
            // Program names and full host names can contain the separator. If one of them follows the uid,
            // count the fields from the start of the id.
            counts_from_start: after.contains("%e") || after.contains("%h"),
        })
    }

    pub fn user(self, job_id: &str) -> Option<&str> {
        let mut fields = job_id.split(self.separator);
        let extra_fields = fields.clone().count().checked_sub(self.fields_before + 1 + self.fields_after)?;
        let position = self.fields_before + if self.counts_from_start { 0 } else { extra_fields };
        fields.nth(position).filter(|field| field.parse::<u32>().is_ok())
    }
}

/// The position of `%h` or `%H` among the fields of a job id. With such a field, a parallel job has one id
/// per node.
#[derive(Debug, Clone, Copy)]
pub struct HostField {
    separator: char,
    fields_before: usize,
    fields_after: usize,
    counts_from_start: bool,
}

impl HostField {
    /// Returns `None` unless a host name is one of several fields of `format`.
    pub fn of(format: &str) -> Option<Self> {
        let (before, after) = format.split_once("%H").or_else(|| format.split_once("%h"))?;
        let separator = before.chars().next_back().or(after.chars().next())?;
        if format.split(separator).all(|field| field != "%H" && field != "%h") {
            return None;
        }

        Some(Self {
            separator,
            fields_before: before.matches(separator).count(),
            fields_after: after.matches(separator).count(),
            // If an id has more separators than the format, the extra separators belong to the host name. The
            // exception is a program name (`%e`) before a short host name (`%H`): the program name can
            // contain dots, and the short host name cannot.
            counts_from_start: !(before.contains("%e") && format.contains("%H") && separator == '.'),
        })
    }

    /// Returns the id that a job has in common on all its nodes.
    pub fn without_host(self, job_id: &str) -> String {
        let mut fields: Vec<_> = job_id.split(self.separator).collect();
        if let Some(extra_fields) = fields.len().checked_sub(self.fields_before + 1 + self.fields_after) {
            let end = self.fields_before + extra_fields;
            let start = if self.counts_from_start { self.fields_before } else { end };
            fields.drain(start..=end);
        }
        fields.join(self.separator.encode_utf8(&mut [0; 4]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_removed() {
        for (format, job_id, expected) in [
            ("%j.%u.%H", "77.500.n1", Some("77.500")),
            ("%j.%u.%h", "77.500.n1.example.org", Some("77.500")),
            ("%e.%u.%H", "python3.11.500.n1", Some("python3.11.500")),
            ("%H:%j", "n1:77", Some("77")),
            ("%j-%H-%u", "77-gpu-01-500", Some("77-500")),
            ("%j.%u.%H", "bash.0", Some("bash.0")),
            ("%e.%u", "dd.500", None),
            ("%H", "n1", None),
        ] {
            let found = HostField::of(format).map(|field| field.without_host(job_id));
            assert_eq!(found.as_deref(), expected, "{format} {job_id}");
        }
    }

    #[test]
    fn users() {
        for (format, job_id, user) in [
            ("%e.%u", "python3.11.500", Some("500")),
            ("%e.%u", "8812345", None),
            ("%e.%u", "wrf.exe", None),
            ("%j:%u:%H", "8812345:500:n01", Some("500")),
            ("%j.%u.%h", "8812345.500.n01.example.org", Some("500")),
            ("%u-%e", "500-git-gc", Some("500")),
            ("%u", "500", Some("500")),
            ("%e.%p", "dd.4711", None),
            ("%e.%u%p", "dd.5004711", None),
        ] {
            assert_eq!(UserField::of(format).and_then(|field| field.user(job_id)), user, "{format} {job_id}");
        }
    }
}
