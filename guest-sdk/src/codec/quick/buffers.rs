//! The input and the output of the quick codec, which move a word at a time. All its unsafe code is in this file.
#![expect(unsafe_code, reason = "a bounds check for each word would cost fuel")]

use std::alloc::{Layout, alloc};
use std::marker::PhantomData;

use super::utf8::is_utf8;
use super::words::{
    ZERO_DIGITS, bytes_before, mark_escaped, mark_not_digit, mark_not_plain, short_word,
};

/// Asserts a condition on which unsafe code relies. Only the tests of this crate check it, so a module pays no fuel.
macro_rules! test_assert {
    ($condition:expr) => {
        #[cfg(test)]
        assert!($condition);
    };
}

/// The number of zero bytes after an [`Input`]. No token has a zero, so each search ends there without a bounds check.
pub(crate) const PADDING: usize = 32;

/// The JSON that is not read yet.
///
/// Invariant: `at` is not beyond `end`, and [`PADDING`] zeros follow `end`. So that many bytes can be read at `at`, and
/// `at` may move past any byte that is not zero.
#[derive(Clone)]
pub(super) struct Input<'a> {
    at: *const u8,
    end: *const u8,
    is_utf8: bool,
    bytes: PhantomData<&'a [u8]>,
}

impl<'a> Input<'a> {
    #[inline]
    pub(super) fn of_bytes(json: &'a mut Vec<u8>) -> Self {
        json.reserve(PADDING);
        let at = json.as_mut_ptr();
        // SAFETY: the room for the padding is reserved.
        let end = unsafe {
            let end = at.add(json.len());
            end.cast::<[u8; PADDING]>().write([0; PADDING]);
            end
        };
        Self { at, end, is_utf8: false, bytes: PhantomData }
    }

    #[inline]
    pub(super) fn of_text(json: &'a mut String) -> Self {
        // SAFETY: only the spare capacity changes.
        Self { is_utf8: true, ..Self::of_bytes(unsafe { json.as_mut_vec() }) }
    }

    #[cfg(test)]
    fn holds_invariant(&self) -> bool {
        // SAFETY: `of_bytes` has written the padding, and `end` never moves.
        self.at <= self.end && unsafe { self.end.cast::<[u8; PADDING]>().read() } == [0; PADDING]
    }

    #[inline(always)]
    pub(super) fn rest(&self) -> &'a [u8] {
        test_assert!(self.holds_invariant());
        // SAFETY: by the invariant.
        unsafe { std::slice::from_raw_parts(self.at, self.end.offset_from_unsigned(self.at)) }
    }

    /// Returns the next bytes, with zeros after the end.
    #[inline(always)]
    pub(super) fn peek<const N: usize>(&self) -> [u8; N] {
        const { assert!(N <= PADDING) };
        test_assert!(self.holds_invariant());
        // SAFETY: by the invariant.
        unsafe { self.at.cast::<[u8; N]>().read() }
    }

    /// Takes the next `length` bytes, if there are that many.
    #[inline]
    pub(super) fn take_bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let taken = self.rest().get(..length)?;
        self.at = self.at.wrapping_add(length);
        Some(taken)
    }

    /// Takes `token` if it comes next.
    #[inline(always)]
    pub(super) fn take<const N: usize>(&mut self, token: &[u8; N]) -> bool {
        // If the last byte is not zero, it lies before the padding.
        let is_next = self.peek() == *token && token[N - 1] != 0;
        if is_next {
            self.at = self.at.wrapping_add(N);
        }
        is_next
    }

    /// Takes up to eight digits, and returns their number.
    #[inline(always)]
    pub(super) fn take_digits(&mut self) -> usize {
        let count = bytes_before(mark_not_digit(u64::from_le_bytes(self.peek())));
        self.at = self.at.wrapping_add(count);
        count
    }

    /// Takes a string with its quotes, if it is ASCII without an escape.
    #[inline(always)]
    pub(super) fn take_plain(&mut self) -> Option<&'a str> {
        if self.peek() != *b"\"" {
            return None;
        }
        // SAFETY: the quotes are not zeros, and `first_marked` has found only ASCII between them.
        unsafe {
            let begin = self.at.add(1);
            let length = first_marked(begin, mark_not_plain);
            if *begin.add(length) != b'"' {
                return None;
            }
            test_assert!(self.rest()[1..=length].is_ascii());
            self.at = begin.add(length).add(1);
            Some(str::from_utf8_unchecked(std::slice::from_raw_parts(begin, length)))
        }
    }

    /// As [`Self::take_plain`], but copies the string. That is quicker with a fixed number of bytes.
    #[inline(always)]
    pub(super) fn take_plain_owned(&mut self) -> Option<String> {
        let begin = self.at.wrapping_add(1);
        let length = self.take_plain()?.len();
        // SAFETY: the string begins at `begin`, and at least the padding follows it. Each block gets the whole string.
        unsafe {
            let copy = |capacity: usize| {
                test_assert!(length <= capacity);
                test_assert!(begin.wrapping_add(capacity) <= self.end.wrapping_add(PADDING));
                let block = alloc(Layout::from_size_align_unchecked(capacity, 1));
                if block.is_null() {
                    return None;
                }
                block.copy_from_nonoverlapping(begin, capacity);
                Some(String::from_utf8_unchecked(Vec::from_raw_parts(block, length, capacity)))
            };
            match length {
                ..=16 => copy(16),
                17..=PADDING => copy(PADDING),
                _ => copy(length),
            }
        }
    }

    /// Inside a string, takes the text before the next quote, backslash or control character. `None` if it is not UTF-8.
    #[inline]
    pub(super) fn take_unescaped(&mut self) -> Option<&'a str> {
        test_assert!(self.holds_invariant());
        // SAFETY: by the invariant.
        let mut length = unsafe { first_marked(self.at, mark_not_plain) };
        if self.rest().get(length).is_some_and(|byte| !byte.is_ascii()) {
            let ascii_length = length;
            // SAFETY: by the invariant.
            length += unsafe { first_marked(self.at.add(length), mark_escaped) };
            let others = self.rest().get(ascii_length..length)?;
            // A part of a text is valid if it does not begin inside a character.
            if !(self.is_utf8 && others[0] >= 0xc0 || is_utf8(others)) {
                return None;
            }
        }
        test_assert!(str::from_utf8(&self.rest()[..length]).is_ok());
        // SAFETY: the bytes are ASCII, followed by valid UTF-8.
        Some(unsafe { str::from_utf8_unchecked(self.take_bytes(length)?) })
    }
}

/// Returns the offset of the first byte that `mark` marks.
///
/// # Safety
/// `begin` is a position in an [`Input`], and `mark` marks a zero.
#[inline(always)]
unsafe fn first_marked(begin: *const u8, mark: impl Fn(u64) -> u64) -> usize {
    test_assert!(mark(0) != 0);
    let mut offset = 0_usize;
    loop {
        for step in [0, 8, 16, 24] {
            // SAFETY: there was no zero before this word, so it begins at the end of the input at the latest.
            let marks = mark(u64::from_le_bytes(unsafe {
                begin.add(offset).add(step).cast::<[u8; 8]>().read()
            }));
            if marks != 0 {
                return offset | step | bytes_before(marks);
            }
        }
        offset = offset.wrapping_add(32);
    }
}

/// Appends the first `count` of eight digits, each of which is a byte from 0 to 9.
#[inline(always)]
pub(super) fn push_digits(output: &mut String, digits: u64, count: usize) {
    output.reserve(8);
    // SAFETY: the room is reserved, and the mask makes each byte ASCII.
    unsafe {
        let output = output.as_mut_vec();
        let word = digits & 0x0f0f_0f0f_0f0f_0f0f | ZERO_DIGITS;
        output.as_mut_ptr().add(output.len()).cast::<[u8; 8]>().write(word.to_le_bytes());
        output.set_len(output.len().wrapping_add(count.min(8)));
    }
}

/// Appends `text` up to the first byte that a string must escape, and returns the number of its appended bytes.
///
/// `before` comes first. `after` follows if the whole text was appended. Both are short constants.
#[inline(always)]
pub(super) fn push_unescaped(output: &mut String, before: &str, text: &str, after: &str) -> usize {
    // A text has at most `isize::MAX` bytes, so the sum cannot overflow.
    output.reserve(text.len().wrapping_add(before.len() + after.len() + 8));
    // SAFETY: the room is reserved, with one more word. The part of `text` is whole characters, because it ends before
    // ASCII or with the text.
    unsafe {
        let output = output.as_mut_vec();
        let begin = output.as_mut_ptr().add(output.len());
        begin.copy_from_nonoverlapping(before.as_ptr(), before.len());
        let inside = begin.add(before.len());
        let copy = |word: u64, offset: usize| {
            test_assert!(output.len() + before.len() + offset + 8 <= output.capacity());
            inside.add(offset).cast::<[u8; 8]>().write(word.to_le_bytes());
            mark_escaped(word)
        };
        let word_at = |offset: usize| {
            test_assert!(offset + 8 <= text.len());
            u64::from_le_bytes(text.as_ptr().add(offset).cast::<[u8; 8]>().read())
        };
        let appended = match text.len().checked_sub(8) {
            // The first zero after a short text is marked.
            None => bytes_before(copy(short_word(text.as_bytes()), 0)),
            Some(last) => {
                let mut offset = 0;
                while offset < last && copy(word_at(offset), offset) == 0 {
                    offset = offset.wrapping_add(8);
                }
                // The last word may overlap the one before it.
                let offset = offset.min(last);
                offset.wrapping_add(bytes_before(copy(word_at(offset), offset)))
            }
        };
        test_assert!(text.is_char_boundary(appended));
        let mut length = output.len().wrapping_add(before.len()).wrapping_add(appended);
        if appended == text.len() {
            inside.add(appended).copy_from_nonoverlapping(after.as_ptr(), after.len());
            length = length.wrapping_add(after.len());
        }
        output.set_len(length);
        appended
    }
}
