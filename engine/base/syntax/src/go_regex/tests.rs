//! Compares patterns with Go's `regexp`.

use super::{Regex, RegexError};
use crate::filter::FILTER_REGEX_BYTES_MAX as BYTES_MAX;

/// A pattern, a text, and the result of `FindStringSubmatch` in Go 1.26.
const AS_IN_GO: &[(&str, &str, &[&str])] = &[
    (r"^\w+-\w+-\w+$", "web-eu-1", &["web-eu-1"]),
    (r"^[\w-]{1,63}$", "web-eu-1", &["web-eu-1"]),
    (r"\w+", "éab", &["ab"]),
    (r"\W+", "aéb", &["é"]),
    (r"\d+", "\u{663}42", &["42"]),
    (r"[^\D]+", "\u{663}42", &["42"]),
    (r"\s+", "\u{b}\u{a0}\t ", &["\t "]),
    (r"[[:space:]]+", "\u{a0}\u{b}", &["\u{b}"]),
    (r"\bb\b", "ébé", &["b"]),
    (r"\Bb", "éb", &[]),
    (r"[\w-.]+", "a-b.c/", &["a-b.c"]),
    (r"[\d-z]+", "a1-z", &["1-z"]),
    (r"[a-c-e]+", "db-e", &["b-e"]),
    (r"[[a]+", "b[a", &["[a"]),
    (r"[]a]+", "b]a", &["]a"]),
    (r"[^]a]+", "]ab", &["b"]),
    (r"[a&&b]+", "a&b", &["a&b"]),
    (r"[+--]+", "a+,-", &["+,-"]),
    (r"[a~~b]+", "a~b", &["a~b"]),
    (r"[a-c[^b]]", "b]", &["b]"]),
    (r"[[:^alpha:][:upper:]]+", "a1Bé", &["1Bé"]),
    (r"[:alpha:]+", "x:ph", &[":ph"]),
    (r"\<a\>", "<a>", &["<a>"]),
    (r"\b{start}", "a{start}", &["{start}"]),
    (r"\_\ \-", "_ -", &["_ -"]),
    (r"{{name}}", "{{name}}", &["{{name}}"]),
    (r"a{,2}", "aa{,2}", &["a{,2}"]),
    (r"a{1, 2}", "a{1, 2}", &["a{1, 2}"]),
    (r"a{01}", "a{01}", &["a{01}"]),
    (r"a{2", "a{2", &["a{2"]),
    (r"a{2,}?", "aaa", &["aa"]),
    (r"\Qa.b\E+", "axb a.bb", &["a.bb"]),
    (r"\Q(\w", "(\\w", &["(\\w"]),
    (r"a+\Q\E?", "aa", &["aa"]),
    (r"\101\0?\x42\x{e9}", "ABé", &["ABé"]),
    (r"[\101-\103]+", "ABCD", &["ABC"]),
    (r"a|\x{d800}", "a", &["a"]),
    (r"[\x{d800}-\x{ffff}\p{Cs}]", "é\u{e000}", &["\u{e000}"]),
    (r"\p{^Greek}+", "αab", &["ab"]),
    (r"\P{^Greek}+", "aαβ", &["αβ"]),
    (r"\p{Zl}", "\u{2028}", &["\u{2028}"]),
    (r"^\pL+-\pL+-\pL+$", "wëb-ευ-中", &["wëb-ευ-中"]),
    (r"^[\pL\pN_-]{1,253}$", "узел-1", &["узел-1"]),
    (r"^.{1,255}$", "é中😀", &["é中😀"]),
    (
        r"^(.)(\p{Han}+)(x)?(é)",
        "😀中文é",
        &["😀中文é", "😀", "中文", "", "é"],
    ),
    (r"é|[^é]ü", "üü", &["üü"]),
    (r"(?i)straße-\w", "STRAẞE-\u{212a}", &["STRAẞE-\u{212a}"]),
    (r"(?i)[^k]\W", "Kk-", &[]),
    (r"(?i:a)b", "AB Ab", &["Ab"]),
    (r"(a(?i)b|c)d", "CD Cd", &["Cd", "C"]),
    (r"(?ii-i)a(?)", "Aa", &["a"]),
    (r"a(?i)+", "aaA", &["aa"]),
    (r"(?U)(a+)(a+?)", "aaa", &["aaa", "a", "aa"]),
    (r"(?m)^b$", "a\nb\nc", &["b"]),
    (r"a$", "a\n", &[]),
    (r".(?s).", "\n\ra\n", &["\ra"]),
    (r"(?s)a.", "a\n", &["a\n"]),
    (r"(?P<1st>a)(?<n>b)(?P<n>c)", "abc", &["abc", "a", "b", "c"]),
    (r"[^\x00-\x{10ffff}]", "aé", &[]),
];

#[test]
fn a_pattern_finds_what_it_finds_in_go() {
    for (pattern, text, groups) in AS_IN_GO {
        let regex = Regex::new(pattern, BYTES_MAX);
        let regex = regex.unwrap_or_else(|error| panic!("{pattern}: {error}"));
        assert_eq!(regex.groups(text), *groups, "{pattern}");
        assert_eq!(regex.is_match(text), !groups.is_empty(), "{pattern}");
    }
}

#[test]
fn a_malformed_pattern_is_refused_in_one_line() {
    for pattern in
        r"( \Qa\E) *a a{2,1} [a [] [b-a] \ \1 \C \xg \x{110000} \p{No_such} (?=a) (?-) (?P<>a)"
            .split(' ')
    {
        let error = Regex::new(pattern, BYTES_MAX).expect_err(pattern);
        assert!(
            matches!(&error, RegexError::Syntax(cause) if !cause.contains('\n')),
            "{pattern}: {error}"
        );
    }
}

#[test]
fn only_a_stored_pattern_may_have_the_syntax_of_the_regex_crate() {
    let pattern = r"(?x) (\u00e9) b";
    let error = Regex::new(pattern, BYTES_MAX).unwrap_err();
    assert_eq!(error.to_string(), r#""(?x" is not valid in Go's syntax"#);
    let regex = Regex::stored(pattern, BYTES_MAX).unwrap();
    assert_eq!(regex.groups("aéb"), ["éb", "é"]);
}

#[test]
fn the_size_limit_bounds_each_stage() {
    let many_intervals = format!(r"\pL{}", ".".repeat(1000));
    for pattern in [&*r"\pL".repeat(1000), &*many_intervals, "(a{1000}){1000}"] {
        let error = Regex::new(pattern, BYTES_MAX).unwrap_err();
        assert_eq!(error, RegexError::TooLarge(BYTES_MAX));
    }
}

#[test]
fn classes_count_towards_the_limit_even_if_their_result_is_small() {
    for pattern in [
        format!("(?i){}", r"\p{Any}".repeat(100)),
        format!("(?i){}", r"[\x00-\x{10ffff}]".repeat(100)),
        format!("[{}]", r"\pL".repeat(1000)),
    ] {
        let bytes_max = 128 * 1024;
        let error = Regex::new(&pattern, bytes_max).unwrap_err();
        assert_eq!(error, RegexError::TooLarge(bytes_max));
    }
}

proptest::proptest! {
    /// These pieces mean the same in both syntaxes, so the crate alone is a model of the alphabet.
    #[test]
    fn symbols_change_no_match(
        pattern in r"(\(\?i\))?(\((\.|a|é|中|\\p\{Lu\}|\\p\{Han\}|\[\^é\]|\[b-ü\])[*+?]?\)){1,4}",
        text in "[aAéÉü中文😀\\x{80}\\x{81}]{0,6}",
    ) {
        let model = regex::Regex::new(&pattern).unwrap();
        let captures = model.captures(&text);
        let groups = captures.iter().flat_map(|captures| captures.iter().flatten());
        let expected = Vec::from_iter(groups.map(|group| group.as_str()));
        proptest::prop_assert_eq!(Regex::new(&pattern, BYTES_MAX).unwrap().groups(&text), expected);
    }
}
