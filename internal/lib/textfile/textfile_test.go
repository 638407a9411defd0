package textfile

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func TestDecodeNormalizesEncodingsAndLineEnds(t *testing.T) {
	for in, want := range map[string]string{
		"a\r\nb\n":              "a\nb\n",
		"a\rb\r":                "a\nb\n",
		"a\rb\n":                "a\rb\n",
		"\ufeffa":               "a",
		"\xff\xfe\xfc\x00":      "ü",
		"\xfe\xff\x00\xfc":      "ü",
		"\xff\xfea":             "\xff",
		"\xff\xfe\x00\xd8a\x00": "\xffa", // half of a surrogate pair
		"a\r\r\nb":              "a\nb",
		"\ufeffM\xfcnchen":      "M\xfcnchen",
		"\ufeff\ufffd":          "\ufffd",
		"M\xfcnchen":            "M\xfcnchen",
	} {
		if got := string(Decode([]byte(in))); got != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}

func TestUnexpectedCharactersGetAReadableDescription(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "'": "", "\u00a0": "U+00A0, a non-breaking space", "\u200b": "U+200B, an invisible", "“": "quote", "–": "dash", "\xfc": "0xFC is not UTF-8",
	} {
		if got := DescribeUnexpectedChar([]byte(in)); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}

func TestDescribeBadShebang(t *testing.T) {
	for in, want := range map[string]string{
		"#!/bin/sh\r\n": "CRLF", "#! /bin/bash -e\r\n": "CRLF", "#!/usr/bin/env python3\r\n": "CRLF", "\ufeff#!/bin/sh\n": "byte-order mark",
		"#!/bin/sh\necho\r\n": "", "#!/usr/bin/perl -w\r\n": "", "\x7fELF\r\n": "",
	} {
		if got := DescribeBadShebang([]byte(in)); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}

// FuzzDecode: every saved form of a text decodes to that text, and no input panics.
func FuzzDecode(f *testing.F) {
	f.Add("a = \"ü😀\"\n")
	f.Add("#!\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		Decode([]byte(text))
		DescribeUnexpectedChar([]byte(text))
		DescribeBadShebang([]byte(text))
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\r\ufffd") {
			return
		}
		windows := bom + strings.ReplaceAll(text, "\n", "\r\n")
		wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(windows)))
		for _, saved := range [][]byte{[]byte(windows), wide} {
			if got := string(Decode(saved)); got != text {
				t.Errorf("%q: got %q", saved, got)
			}
		}
	})
}
