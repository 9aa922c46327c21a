//! Splits a text into words for a search, and *folds* their letters: each becomes a small letter without accents.
//!
//! Indexes store these words, so the rules must never change, and `words.ts` of the library for TypeScript must have
//! the same ones. That is why they use their own table, and nothing that depends on a version of Unicode.

/// A longer word is cut, so that it fits into a key.
const WORD_CHARS_MAX: usize = 64;

/// Each line has a folded text, and the letters that become this text.
const FOLDED: &[(&str, &str)] = &[
    ("a", "ÀÁÂÃÄÅàáâãäåĀāĂăĄąǍǎẠạẢảẤấẦầẨẩẪẫẬậẮắẰằẲẳẴẵẶặ"),
    ("ae", "Ææ"),
    ("c", "ÇçĆćĈĉĊċČč"),
    ("d", "ÐðĎďĐđ"),
    ("e", "ÈÉÊËèéêëĒēĔĕĖėĘęĚěƏəẸẹẺẻẼẽẾếỀềỂểỄễỆệ"),
    ("g", "ĜĝĞğĠġĢģ"),
    ("h", "ĤĥĦħ"),
    ("i", "ÌÍÎÏìíîïĨĩĪīĬĭĮįİıǏǐỈỉỊị"),
    ("ij", "Ĳĳ"),
    ("j", "Ĵĵ"),
    ("k", "Ķķĸ"),
    ("l", "ĹĺĻļĽľĿŀŁł"),
    ("n", "ÑñŃńŅņŇňŉŊŋ"),
    ("o", "ÒÓÔÕÖØòóôõöøŌōŎŏŐőƠơǑǒỌọỎỏỐốỒồỔổỖỗỘộỚớỜờỞởỠỡỢợ"),
    ("oe", "Œœ"),
    ("r", "ŔŕŖŗŘř"),
    ("s", "ŚśŜŝŞşŠšſȘș"),
    ("ss", "ßẞ"),
    ("t", "ŢţŤťŦŧȚț"),
    ("th", "Þþ"),
    ("u", "ÙÚÛÜùúûüŨũŪūŬŭŮůŰűŲųƯưǓǔǕǖǗǘǙǚǛǜỤụỦủỨứỪừỬửỮữỰự"),
    ("w", "Ŵŵ"),
    ("y", "ÝýÿŶŷŸỲỳỴỵỶỷỸỹ"),
    ("z", "ŹźŻżŽž"),
    ("α", "Άά"),
    ("ε", "Έέ"),
    ("η", "Ήή"),
    ("ι", "ΊΐΪίϊ"),
    ("ο", "Όό"),
    ("σ", "ς"),
    ("υ", "ΎΫΰϋύ"),
    ("ω", "Ώώ"),
    ("г", "Ѓѓ"),
    ("е", "ЀЁѐё"),
    ("и", "ЍЙйѝ"),
    ("к", "Ќќ"),
    ("у", "Ўў"),
    ("ђ", "Ђ"),
    ("є", "Є"),
    ("ѕ", "Ѕ"),
    ("і", "ІЇї"),
    ("ј", "Ј"),
    ("љ", "Љ"),
    ("њ", "Њ"),
    ("ћ", "Ћ"),
    ("џ", "Џ"),
    ("ґ", "Ґ"),
];

/// Returns the words of a text, in small letters and without accents. Use it for the fields of an index, and for the
/// text that a user searches.
///
/// It folds Latin, Greek and Cyrillic letters, and keeps other scripts as they are. Spaces, punctuation and symbols
/// separate words. A word is cut after 64 characters.
///
/// ```
/// # use quorate_guest::prelude::*;
/// use quorate_guest::words;
///
/// assert_eq!(words("Dr. Müller-Weiß"), ["dr", "muller", "weiss"]);
///
/// const BY_WORD: Index<String, u64, String> = Index::each("names-by-word", |name| words(name));
/// const NAMES: Table<u64, String> = Table::new("names", &[&BY_WORD]);
///
/// fn search(cx: &ReadContext, text: &str) -> Result<Page<(u64, String)>> {
///     let start = words(text).into_iter().next().unwrap_or_default();
///     NAMES.search(cx, &BY_WORD, &start).page(None, 20)
/// }
/// ```
pub fn words(text: &str) -> Vec<String> {
    let mut folded = String::new();
    for character in text.chars() {
        push_folded(&mut folded, character);
    }
    let words = folded.split(' ').filter(|word| !word.is_empty());
    words.map(|word| word.chars().take(WORD_CHARS_MAX).collect()).collect()
}

/// Appends the folded character, or a space for a separator.
fn push_folded(folded: &mut String, character: char) {
    if character.is_ascii_alphanumeric() {
        folded.push(character.to_ascii_lowercase());
    } else if is_ignored(character) {
        // The word continues.
    } else if is_separator(character) {
        folded.push(' ');
    } else if let Some((text, _)) = FOLDED.iter().find(|(_, letters)| letters.contains(character)) {
        folded.push_str(text);
    } else {
        folded.push(small_letter(character));
    }
}

/// Returns true for the soft hyphen, and for an accent that follows its letter as a character of its own.
fn is_ignored(character: char) -> bool {
    matches!(u32::from(character), 0xad | 0x300..=0x36f)
}

/// Returns true for the blocks of spaces, punctuation, symbols and emoji. ASCII letters and digits are handled before.
fn is_separator(character: char) -> bool {
    matches!(
        u32::from(character),
        0..=0xbf | 0xd7 | 0xf7 | 0x2000..=0x2bff | 0x3000..=0x3004 | 0x3008..=0x3020 | 0xfe00..=0xfe0f | 0xfeff | 0xfffd | 0x1f000..=0x1faff
    )
}

/// Converts the plain capitals of Greek and Cyrillic, whose small letters come 32 positions later.
fn small_letter(character: char) -> char {
    let code = u32::from(character);
    let is_capital = matches!(code, 0x391..=0x3a9 | 0x410..=0x42f);
    if is_capital { char::from_u32(code + 32).unwrap_or(character) } else { character }
}
