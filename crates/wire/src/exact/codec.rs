//! One encoding for all values: a number is a varint, and a structure is its fields in order.

use std::sync::Arc;

use crate::cursor::ByteReader;
use crate::varint;

/// A value that takes at least one byte, so the input bounds the length of every list.
pub(super) trait Codec: Sized {
    fn write(&self, out: &mut Vec<u8>);

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self>;
}

/// Encodes the fields of a struct in the given order. A flag after `;` was added by a later release.
/// It is written only if it is set, so the struct must end its message.
macro_rules! codec_struct {
    ($name:ident { $($field:ident),+ $(; $flag:ident)? }) => {
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)+
                $(out.extend(self.$flag.then_some(1_u8));)?
            }

            fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
                Some(Self {
                    $($field: Codec::read(cursor)?,)+
                    $($flag: bool::read(cursor) == Some(true),)?
                })
            }
        }
    };
}

/// Encodes the given byte of a variant, and then its fields. An enum that is not exhaustive needs
/// `else` and its last arm.
macro_rules! codec_enum {
    ($name:ident { $($tag:literal $variant:ident $(($($at:ident),+))? $({ $($field:ident),+ })?),+ } $(else $other:expr)?) => {
        impl Codec for $name {
            #[deny(clippy::wildcard_enum_match_arm)]
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($($at),+))? $({ $($field),+ })? => {
                        out.push($tag);
                        $($($at.write(out);)+)?
                        $($($field.write(out);)+)?
                    })+
                    $(_ => $other,)?
                }
            }

            fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
                match cursor.u8()? {
                    $($tag => {
                        $($(let $at = Codec::read(cursor)?;)+)?
                        $($(let $field = Codec::read(cursor)?;)+)?
                        Some(Self::$variant $(($($at),+))? $({ $($field),+ })?)
                    })+
                    _ => None,
                }
            }
        }
    };
}

pub(super) use {codec_enum, codec_struct};

impl Codec for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        varint::append(out, *self);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        varint::read(cursor)
    }
}

impl Codec for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        cursor.u8().filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

impl Codec for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(out, self.as_bytes());
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        str::from_utf8(read_bytes(cursor)?).ok().map(str::to_owned)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        self.iter().for_each(|value| value.write(out));
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        if bool::read(cursor)? { T::read(cursor).map(Some) } else { Some(None) }
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(out, self);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        (0..u64::read(cursor)?).map(|_| T::read(cursor)).collect()
    }
}

impl<T: Codec> Codec for Arc<[T]> {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(out, self);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        Vec::read(cursor).map(Self::from)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        Some((A::read(cursor)?, B::read(cursor)?))
    }
}

impl Codec for [u64; 3] {
    fn write(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|number| number.write(out));
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        Some([u64::read(cursor)?, u64::read(cursor)?, u64::read(cursor)?])
    }
}

fn write_list<T: Codec>(out: &mut Vec<u8>, list: &[T]) {
    (list.len() as u64).write(out);
    list.iter().for_each(|value| value.write(out));
}

pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    (bytes.len() as u64).write(out);
    out.extend_from_slice(bytes);
}

pub(super) fn read_bytes<'b>(cursor: &mut ByteReader<'b>) -> Option<&'b [u8]> {
    let len = usize::try_from(u64::read(cursor)?).ok()?;
    cursor.bytes(len)
}
