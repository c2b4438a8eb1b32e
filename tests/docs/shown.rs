//! What a page shows and what is printed: the same, but for what is different each time.

/// One word, without what is different each time.
fn word(word: &str) -> String {
    let bare = word.trim_matches([',', ';', '(', ')', '"']);
    let digits = bare.chars().filter(char::is_ascii_digit).count();
    let of = |separator: char| bare.matches(separator).count();
    let changed = if bare.starts_with("[0x") {
        "FID"
    } else if bare.starts_with("0x") {
        "COOKIE"
    } else if bare.starts_with("/mnt/lustre/") {
        "FILE"
    } else if digits >= 6 && (of('-') == 2 || of(':') == 2) {
        "MOMENT"
    } else if of('.') == 1 && bare.parse::<f64>().is_ok() {
        "RATE"
    } else {
        return word.to_owned();
    };
    word.replace(bare, changed)
}

/// A line, without what is different each time, and with one blank between words.
pub fn normal(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut out: Vec<String> = Vec::new();
    let mut at = 0;
    while at < words.len() {
        let number = words[at].trim_start_matches('(').parse::<f64>().is_ok();
        let unit = words.get(at + 1).map(|unit| unit.trim_end_matches([',', ';', ')', ':', '.']));
        if number && matches!(unit, Some("s" | "min" | "h" | "d" | "ms")) {
            // A time may have two parts, one or the other.
            if out.last().is_none_or(|last| last != "TIME") {
                out.push("TIME".to_owned());
            }
            at += 2;
            continue;
        }
        out.push(word(words[at]));
        at += 1;
    }
    out.join(" ")
}

#[test]
fn only_what_changes_is_left_out() {
    for (line, want) in [
        ("mover0  12 min 3 s  0.1 s  [0x1:0x2:0x0],", "mover0 TIME FID,"),
        ("cookie 0x6b01, queued for 3 s", "cookie COOKIE, queued for TIME"),
        ("2026-11-21 15:05:34  3 requests, 4.5", "MOMENT MOMENT 3 requests, RATE"),
        ("/mnt/lustre/a", "FILE"),
    ] {
        assert_eq!(normal(line), want);
    }
}
