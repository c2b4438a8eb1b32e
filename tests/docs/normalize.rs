//! Masks the values that differ between runs, so that sample output can be compared with real output.

/// Replaces a FID, cookie, file path, date, time of day, version or decimal number with a placeholder.
fn normalize_word(word: &str) -> String {
    let value = word.trim_matches([',', ';', '(', ')', '"']);
    let digits = value.chars().filter(char::is_ascii_digit).count();
    let count = |separator: char| value.matches(separator).count();
    let placeholder = if value.starts_with("[0x") {
        "FID"
    } else if value.starts_with("0x") {
        "COOKIE"
    } else if value.starts_with("/mnt/lustre/") {
        "FILE"
    } else if digits >= 6 && (count('-') == 2 || count(':') == 2) {
        "TIMESTAMP"
    } else if count('.') == 2 && digits + 2 == value.len() {
        "VERSION"
    } else if count('.') == 1 && value.parse::<f64>().is_ok() {
        "RATE"
    } else {
        return word.to_owned();
    };
    word.replace(value, placeholder)
}

/// Masks the variable values in `line`, including durations, and separates the words by single spaces.
pub fn normalize(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut out: Vec<String> = Vec::new();
    let mut index = 0;
    while index < words.len() {
        let is_number = words[index].trim_start_matches('(').parse::<f64>().is_ok();
        let unit = words.get(index + 1).map(|unit| unit.trim_end_matches([',', ';', ')', ':', '.']));
        if is_number && matches!(unit, Some("s" | "min" | "h" | "d" | "ms")) {
            // A duration can have one or two parts (`3 s`, `12 min 3 s`). Both forms get one placeholder.
            if out.last().is_none_or(|last| last != "DURATION") {
                out.push("DURATION".to_owned());
            }
            index += 2;
            continue;
        }
        out.push(normalize_word(words[index]));
        index += 1;
    }
    out.join(" ")
}

#[test]
fn only_variable_values_are_masked() {
    for (line, expected) in [
        ("mover0  12 min 3 s  0.1 s  [0x1:0x2:0x0],", "mover0 DURATION FID,"),
        ("cookie 0x6b01, queued for 3 s", "cookie COOKIE, queued for DURATION"),
        ("2026-11-21 15:05:34  3 requests, 4.5", "TIMESTAMP TIMESTAMP 3 requests, RATE"),
        ("/mnt/lustre/a", "FILE"),
        ("coordinatool 1.0.0, on 10.0.0.1", "coordinatool VERSION, on 10.0.0.1"),
    ] {
        assert_eq!(normalize(line), expected);
    }
}
