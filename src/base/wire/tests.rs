use super::*;

fn reader(bytes: &[u8]) -> Reader {
    Reader::new(Bytes::copy_from_slice(bytes))
}

#[test]
fn compact_and_fixed_lengths_round_trip() {
    for flexible in [false, true] {
        let mut writer = Writer::with_capacity(0);
        writer.string("tópic", flexible, "a");
        writer.null_string(flexible);
        writer.bytes(&Bytes::from_static(b"xyz"), flexible, "b");
        writer.null(flexible);
        writer.array(2, flexible, "c");
        writer.i32_elements(&[i32::MIN, 7]);
        writer.uuid(crate::Uuid::METADATA_TOPIC);
        writer.f64(-0.5);
        let frame = writer.finish().expect("all fields fit").into_bytes();

        let mut reader = Reader::new(frame);
        assert_eq!(reader.string(flexible, "a").as_deref(), Ok("tópic"));
        assert_eq!(reader.nullable_string(flexible, "a"), Ok(None));
        assert_eq!(reader.bytes(flexible, "b").as_deref(), Ok(&b"xyz"[..]));
        assert_eq!(reader.bytes(flexible, "b"), Err(DecodeError::Null { field: "b" }));
        let count = reader.array(flexible, "c").expect("an array");
        assert_eq!(reader.i32_elements(count), Ok(vec![i32::MIN, 7]));
        assert_eq!(reader.uuid(), Ok(crate::Uuid::METADATA_TOPIC));
        assert_eq!(reader.f64(), Ok(-0.5));
        assert_eq!(reader.remaining(), 0);
        assert_eq!(reader.i8(), Err(DecodeError::Truncated { wanted: 1, left: 0 }));
    }
}

#[test]
fn oversized_lengths_are_rejected_before_allocation() {
    let mut huge_array = reader(&[0x7f, 0xff, 0xff, 0xff, 0]);
    assert!(matches!(huge_array.array(false, "a"), Err(DecodeError::ArrayTooLong { .. })));
    let mut huge_bytes = reader(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
    assert!(matches!(huge_bytes.bytes(true, "a"), Err(DecodeError::Truncated { .. })));
    let mut long_string = reader(&[0x81, 0x80, 0x02]);
    let expected = DecodeError::StringTooLong { field: "a", bytes: 32_768 };
    assert_eq!(long_string.string(true, "a"), Err(expected));
    assert_eq!(reader(&[0x91, 0x4e]).tag_count(), Err(DecodeError::TooManyTags(10_001)));
    assert_eq!(reader(&[5, 0]).tag_count(), Err(DecodeError::TooManyTags(5)));
    assert_eq!(reader(&[0x80; 6]).unsigned_varint(), Err(DecodeError::VarintTooLong));
    let many = Bytes::from(vec![0; ARRAY_ELEMENTS_MAX + 5]);
    assert_eq!(Reader::new(many).capacity(ARRAY_ELEMENTS_MAX, 1_000), 1_001);
    let mut million = reader(&[&1_000_001_i32.to_be_bytes()[..], &vec![0; 1_000_001]].concat());
    assert!(matches!(million.array(false, "a"), Err(DecodeError::ArrayTooLong { .. })));
}

#[test]
fn invalid_utf8_is_replaced_as_in_java() {
    let mut text = reader(&[0, 3, b'a', 0xff, b'b']);
    assert_eq!(text.string(false, "a").as_deref(), Ok("a\u{fffd}b"));
}

#[test]
fn the_string_limit_applies_after_replacement() {
    let decode = |length: u16| {
        let bytes = [&length.to_be_bytes()[..], &vec![0xff; length.into()]].concat();
        reader(&bytes).string(false, "a").map(|text| text.len())
    };
    assert_eq!(decode(10_922), Ok(32_766));
    assert_eq!(decode(10_923), Err(DecodeError::StringTooLong { field: "a", bytes: 32_769 }));
}

#[test]
fn large_records_are_parts_and_files_are_gaps() {
    let large = Bytes::from(vec![7; ZERO_COPY_BYTES_MIN]);
    let write = |mut writer: Writer| {
        writer.i16(1);
        writer.records(&Records::Bytes(Bytes::from_static(b"small")), false, "r");
        writer.records(&Records::Bytes(large.clone()), true, "r");
        writer.records(&Records::External { length: 9, slot: 3 }, false, "r");
        writer.records(&Records::External { length: 0, slot: 4 }, false, "r");
        writer
    };
    let counted = write(Writer::counting());
    let written = write(Writer::default());
    assert_eq!(counted.len(), written.len());
    let encoded = written.finish().expect("no error");
    assert_eq!(encoded.length, counted.len());
    let [Part::Bytes(_), Part::Bytes(uncopied), Part::Bytes(_), gap, Part::Bytes(tail)] =
        encoded.parts.as_slice()
    else {
        panic!("{encoded:?}");
    };
    assert_eq!(uncopied.as_ptr(), large.as_ptr());
    assert_eq!(gap, &Part::Gap { length: 9, slot: 3 });
    assert_eq!(tail.as_ref(), [0, 0, 0, 0]);
}

#[test]
fn unknown_tags_are_merged_in_order_or_rejected() {
    let tags = |tags: &[u32]| {
        UnknownTags(tags.iter().map(|tag| (*tag, Bytes::from_static(b"x"))).collect())
    };
    let write = |unknown: &UnknownTags| {
        let mut writer = Writer::with_capacity(0);
        writer.tag_count(1, unknown);
        writer.known_tag(unknown, 3);
        writer.unknown_tags(unknown, 0, 3);
        writer.tag(3, 0);
        writer.unknown_tags(unknown, 4, UNKNOWN_TAGS_END);
        writer.finish().map(Encoded::into_bytes)
    };
    let bytes = write(&tags(&[1, 5])).expect("in order");
    assert_eq!(bytes.as_ref(), [3, 1, 1, b'x', 3, 0, 5, 1, b'x']);
    assert_eq!(write(&tags(&[5, 1])), Err(EncodeError::TagOutOfOrder(1)));
    assert_eq!(write(&tags(&[3])), Err(EncodeError::TagOutOfOrder(3)));
}

#[test]
fn a_writer_keeps_its_first_error() {
    let mut writer = Writer::counting();
    writer.string(&"x".repeat(STRING_BYTES_MAX + 1), true, "a");
    writer.fail(EncodeError::Null { field: "b" });
    let expected = EncodeError::TooLong { field: "a", bytes: STRING_BYTES_MAX + 1 };
    assert_eq!(writer.finish(), Err(expected));
}

#[test]
fn a_long_error_message_is_truncated_between_characters() {
    for field in ["ErrorMessage", "AcknowledgeErrorMessage", "StatusDetail"] {
        let mut writer = Writer::default();
        writer.string(&"é".repeat(STRING_BYTES_MAX), true, field);
        let read = Reader::new(writer.into_bytes().unwrap()).string(true, field).unwrap();
        assert_eq!(&*read, "é".repeat(STRING_BYTES_MAX / 2));
    }
}

#[test]
fn a_frame_is_the_same_whether_it_takes_one_pass_or_two() {
    for padding in 240..260 {
        let passes = std::cell::Cell::new(0);
        let write = |writer: &mut Writer| {
            passes.set(passes.get() + 1);
            writer.put(&vec![7; padding]);
            writer.records(&Records::External { length: 9, slot: 3 }, true, "r");
        };
        let head = [&(padding as u32 + 10).to_be_bytes()[..], &vec![7; padding], &[10]].concat();
        let expected_passes = if head.len() <= 256 { 1 } else { 2 };
        let parts = vec![Part::Bytes(head.into()), Part::Gap { length: 9, slot: 3 }];
        assert_eq!(Writer::frame(&write), Ok(Encoded { parts, length: padding + 14 }));
        assert_eq!(passes.get(), expected_passes);
    }
}

#[test]
fn frames_reuse_a_scratch_buffer_that_does_not_grow() {
    let mut scratch = Vec::new();
    for padding in [200, 3, 5_000, 0] {
        let (body, mut parts) = (vec![7; padding], Vec::new());
        let length =
            Writer::emit_frame(&mut scratch, &|it| it.put(&body), &mut |part| parts.push(part));
        let frame = [&(padding as u32).to_be_bytes()[..], &body].concat();
        assert_eq!((length, parts), (Ok(padding + 4), vec![Part::Bytes(frame.into())]));
        assert_eq!(scratch.capacity(), 256);
    }
}

#[test]
fn a_failed_append_leaves_the_buffer_as_it_was() {
    let mut buffer = vec![1];
    let append = |buffer: &mut Vec<u8>, text: &str| {
        Writer::append_to(buffer, |writer| {
            writer.i8(2);
            writer.string(text, false, "Name");
            writer.len()
        })
    };
    assert_eq!(append(&mut buffer, "a"), Ok(5));
    assert!(append(&mut buffer, &"a".repeat(STRING_BYTES_MAX + 1)).is_err());
    assert_eq!(buffer, [1, 2, 0, 1, b'a']);
}

#[test]
fn a_decoder_keeps_its_first_error_and_reads_no_further() {
    let mut reader = reader(&[0xff, 0xff, 0, 0, 0, 5]);
    let mut decoder = Decoder::new(&mut reader);
    let (mut text, mut number) = (Str::new(), 1);
    decoder.string(&mut text, false, "a");
    decoder.i32(&mut number);
    assert_eq!((number, decoder.finish()), (1, Err(DecodeError::Null { field: "a" })));
}

#[test]
fn a_writer_skips_and_counts_the_arrays_beyond_its_limit() {
    let mut writer = Writer::default();
    writer.limit_elements(3);
    writer.i8_elements(&[1, 2, 3]);
    assert_eq!(writer.error(), None);
    writer.i32_elements(&[0; 100]);
    writer.string_elements(&["a".into()], true, "Names");
    assert_eq!((writer.len(), writer.error()), (3, Some(EncodeError::TooManyElements(101))));
}
