// Splits a text into words for a search, and *folds* their letters: each becomes a small letter without accents.
//
// Indexes store these words, so the rules must never change, and words.rs of the library for Rust must have the same
// ones. That is why they use their own table, and nothing that depends on a version of Unicode.

/** A longer word is cut, so that it fits into a key. */
const WORD_CHARS_MAX = 64;

/** Each line has a folded text, and the letters that become this text. */
const FOLDED: [text: string, letters: string][] = [
  ["a", "ÀÁÂÃÄÅàáâãäåĀāĂăĄąǍǎẠạẢảẤấẦầẨẩẪẫẬậẮắẰằẲẳẴẵẶặ"],
  ["ae", "Ææ"],
  ["c", "ÇçĆćĈĉĊċČč"],
  ["d", "ÐðĎďĐđ"],
  ["e", "ÈÉÊËèéêëĒēĔĕĖėĘęĚěƏəẸẹẺẻẼẽẾếỀềỂểỄễỆệ"],
  ["g", "ĜĝĞğĠġĢģ"],
  ["h", "ĤĥĦħ"],
  ["i", "ÌÍÎÏìíîïĨĩĪīĬĭĮįİıǏǐỈỉỊị"],
  ["ij", "Ĳĳ"],
  ["j", "Ĵĵ"],
  ["k", "Ķķĸ"],
  ["l", "ĹĺĻļĽľĿŀŁł"],
  ["n", "ÑñŃńŅņŇňŉŊŋ"],
  ["o", "ÒÓÔÕÖØòóôõöøŌōŎŏŐőƠơǑǒỌọỎỏỐốỒồỔổỖỗỘộỚớỜờỞởỠỡỢợ"],
  ["oe", "Œœ"],
  ["r", "ŔŕŖŗŘř"],
  ["s", "ŚśŜŝŞşŠšſȘș"],
  ["ss", "ßẞ"],
  ["t", "ŢţŤťŦŧȚț"],
  ["th", "Þþ"],
  ["u", "ÙÚÛÜùúûüŨũŪūŬŭŮůŰűŲųƯưǓǔǕǖǗǘǙǚǛǜỤụỦủỨứỪừỬửỮữỰự"],
  ["w", "Ŵŵ"],
  ["y", "ÝýÿŶŷŸỲỳỴỵỶỷỸỹ"],
  ["z", "ŹźŻżŽž"],
  ["α", "Άά"],
  ["ε", "Έέ"],
  ["η", "Ήή"],
  ["ι", "ΊΐΪίϊ"],
  ["ο", "Όό"],
  ["σ", "ς"],
  ["υ", "ΎΫΰϋύ"],
  ["ω", "Ώώ"],
  ["г", "Ѓѓ"],
  ["е", "ЀЁѐё"],
  ["и", "ЍЙйѝ"],
  ["к", "Ќќ"],
  ["у", "Ўў"],
  ["ђ", "Ђ"],
  ["є", "Є"],
  ["ѕ", "Ѕ"],
  ["і", "ІЇї"],
  ["ј", "Ј"],
  ["љ", "Љ"],
  ["њ", "Њ"],
  ["ћ", "Ћ"],
  ["џ", "Џ"],
  ["ґ", "Ґ"],
];

/**
 * Returns the words of a text, in small letters and without accents. Use it for the fields of an index, and for the
 * text that a user searches. `words("Dr. Müller-Weiß")` is `["dr", "muller", "weiss"]`.
 *
 * It folds Latin, Greek and Cyrillic letters, and keeps other scripts as they are. Spaces, punctuation and symbols
 * separate words. A word is cut after 64 characters.
 */
export function words(text: string): string[] {
  // Small ASCII letters, digits and spaces are folded already.
  const folded = text.replace(/[^a-z0-9 ]/gu, fold);
  const found = folded.split(" ").filter((word) => word !== "");
  return found.map(cut);
}

function cut(word: string): string {
  // `length` counts some characters twice, so it is only a quick first test.
  return word.length > WORD_CHARS_MAX ? [...word].slice(0, WORD_CHARS_MAX).join("") : word;
}

/** Returns the folded character, or a space for a separator. */
function fold(character: string): string {
  const code = character.codePointAt(0) as number;
  if (isWithin(code, 0x41, 0x5a)) return smallLetter(code);
  if (isIgnored(code)) return "";
  if (isSeparator(code)) return " ";
  const line = FOLDED.find(([, letters]) => letters.includes(character));
  if (line) return line[0];
  const isGreekOrCyrillicCapital = isWithin(code, 0x391, 0x3a9) || isWithin(code, 0x410, 0x42f);
  return isGreekOrCyrillicCapital ? smallLetter(code) : character;
}

/** The small letter of a plain capital comes 32 positions later. */
function smallLetter(code: number): string {
  return String.fromCharCode(code + 32);
}

/** Returns true for the soft hyphen, and for an accent that follows its letter as a character of its own. */
function isIgnored(code: number): boolean {
  return code === 0xad || isWithin(code, 0x300, 0x36f);
}

/**
 * Returns true for the blocks of spaces, punctuation, symbols and emoji, and for half of a surrogate pair. ASCII letters
 * and digits are handled before.
 */
function isSeparator(code: number): boolean {
  if (code < 0x2000) return code <= 0xbf || code === 0xd7 || code === 0xf7;
  return (
    isWithin(code, 0x2000, 0x2bff) ||
    isWithin(code, 0x3000, 0x3004) ||
    isWithin(code, 0x3008, 0x3020) ||
    isWithin(code, 0xd800, 0xdfff) ||
    isWithin(code, 0xfe00, 0xfe0f) ||
    code === 0xfeff ||
    code === 0xfffd ||
    isWithin(code, 0x1f000, 0x1faff)
  );
}

function isWithin(code: number, first: number, last: number): boolean {
  return first <= code && code <= last;
}
