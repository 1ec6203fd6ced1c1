//! Reads any JSON as [`CanonicalJson`]. Every response and watch event passes through here, so each value is printed
//! into one buffer as soon as it is read.

use std::{borrow::Cow, fmt, ops::Range};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};

use super::CanonicalJson;

impl<'de> Deserialize<'de> for CanonicalJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut printer = Printer::default();
        deserializer.deserialize_any(&mut printer)?;
        String::from_utf8(printer.text).map(Self).map_err(Error::custom)
    }
}

#[derive(Default)]
struct Printer<'de> {
    text: Vec<u8>,
    /// The members of all unfinished objects, each with the position of its key, value and comma in `text`.
    members: Vec<(Cow<'de, str>, Range<usize>)>,
}

/// The key of a member. It is only copied if it has escapes.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl Printer<'_> {
    fn print<E: Error>(&mut self, scalar: impl Serialize) -> Result<(), E> {
        serde_json::to_writer(&mut self.text, &scalar).map_err(E::custom)
    }

    /// Ends an array or object. The bracket replaces the comma after its last value.
    fn close(&mut self, bracket: u8) {
        self.text.pop_if(|last| *last == b',');
        self.text.push(bracket);
    }

    /// Sorts the members from the index `first` on, which start at `start` in the text. Of equal keys, the last counts.
    fn sort_members(&mut self, first: usize, start: usize) {
        let members = self.members.get_mut(first..).unwrap_or_default();
        if members.is_sorted_by(|(left, _), (right, _)| left < right) {
            return;
        }
        members.sort_by(|(left, _), (right, _)| left.cmp(right));
        let unsorted = self.text.split_off(start);
        for (_, range) in members.chunk_by(|(left, _), (right, _)| left == right).filter_map(<[_]>::last) {
            self.text.extend_from_slice(unsorted.get(range.start - start..range.end - start).unwrap_or_default());
        }
    }
}

impl<'de> DeserializeSeed<'de> for &mut Printer<'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(&mut *self)?;
        self.text.push(b',');
        Ok(())
    }
}

impl<'de> Visitor<'de> for &mut Printer<'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.print(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.print(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.print(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.print(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.print(value)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.print(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.text.push(b'[');
        while elements.next_element_seed(&mut *self)?.is_some() {}
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.text.push(b'{');
        let (first, start) = (self.members.len(), self.text.len());
        while let Some(Key(key)) = entries.next_key()? {
            let position = self.text.len();
            self.print(&*key)?;
            self.text.push(b':');
            entries.next_value_seed(&mut *self)?;
            self.members.push((key, position..self.text.len()));
        }
        self.sort_members(first, start);
        self.members.truncate(first);
        self.close(b'}');
        Ok(())
    }
}
