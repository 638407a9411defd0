package durable

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

type ports struct {
	Gossip int    `json:"gossip,omitempty"`
	Mesh   int    `json:"mesh,omitempty"`
	Name   string `json:"name,omitempty"`
}

func TestMarshalRoundTripsInEachFormat(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		format := rapid.IntRange(1, 3).Draw(t, "format")
		want := ports{rapid.Int().Draw(t, "gossip"), rapid.Int().Draw(t, "mesh"), rapid.StringMatching(`[ -~]*`).Draw(t, "name")}
		data, err := Marshal(format, want)
		if err != nil {
			t.Fatal(err)
		}
		var got ports
		if err := Unmarshal(data, 3, &got); err != nil || got != want {
			t.Fatalf("%s: %+v, %v", data, got, err)
		}
		var old ports // as a release without formats reads it
		if err := json.Unmarshal(data, &old); err != nil || old != want {
			t.Fatalf("%s: %+v, %v", data, old, err)
		}
	})
}

// A flipped bit is either found or in the header's name, where it changes nothing.
func TestUnmarshalFindsEachFlippedBit(t *testing.T) {
	want := ports{Gossip: 7946, Mesh: 7947, Name: "n1"}
	data, err := Marshal(1, want)
	if err != nil {
		t.Fatal(err)
	}
	for bit := range 8 * len(data) {
		flipped := bytes.Clone(data)
		flipped[bit/8] ^= 1 << (bit % 8)
		got := ports{Name: "before"}
		if err := Unmarshal(flipped, 1, &got); err == nil && got != want || err != nil && (!errors.Is(err, ErrDamaged) || got.Name != "before") {
			t.Errorf("%s: %+v, %v", flipped, got, err)
		}
	}
	for n := range data {
		if err := Unmarshal(data[:n], 1, &ports{}); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", data[:n], err)
		}
	}
}

// Files without a header are of format 1; so is every list.
func TestStateFileWithoutAVersionHeaderIsReadAsFormatOne(t *testing.T) {
	list := []string{"kept"}
	if err := Unmarshal([]byte(`null`), 1, &list); err != nil || !slices.Equal(list, []string{"kept"}) {
		t.Errorf("%q, %v", list, err)
	}
	data, err := Marshal(1, []string{"a", "b"})
	if err != nil || string(data) != `["a","b"]` {
		t.Fatalf("%s, %v", data, err)
	}
	if err := Unmarshal(data, 1, &list); err != nil || !slices.Equal(list, []string{"a", "b"}) {
		t.Errorf("%q, %v", list, err)
	}
	if data, err := Marshal(2, list); err == nil {
		t.Errorf("a list of format 2: %s", data)
	}
	tokens, want := map[string]uint32{}, map[string]uint32{"web": 3}
	for _, text := range []string{`{"web":3}`, "{\n \"web\": 3}\n"} {
		if err := Unmarshal([]byte(text), 1, &tokens); err != nil || !maps.Equal(tokens, want) {
			t.Errorf("%q: %v, %v", text, tokens, err)
		}
	}
	if data, err = Marshal(1, want); err == nil {
		err = Unmarshal(data, 1, &tokens)
	}
	if err != nil || !maps.Equal(tokens, want) {
		t.Errorf("%s: %v, %v", data, tokens, err)
	}
}

func TestCorruptStateFileIsSetAsideAndDefaultsAreUsed(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "ports.json")
	var lines bytes.Buffer
	log := slog.New(slog.NewTextHandler(&lines, nil))
	read := func() (ports, error) {
		v := ports{Name: "default"}
		return v, ReadOrQuarantine(path, 1, &v, log, "ports are chosen anew")
	}
	if v, err := read(); err != nil || v.Name != "default" || lines.Len() > 0 {
		t.Errorf("no file: %+v, %v, %s", v, err, &lines)
	}
	for _, text := range []string{"", `{"gossip":79`} {
		lines.Reset()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		v, err := read()
		if err != nil || v.Name != "default" || strings.Count(lines.String(), "\n") != 1 || !strings.Contains(lines.String(), "ports are chosen anew") {
			t.Errorf("%q: %+v, %v, %s", text, v, err, &lines)
		}
		only(t, dir, "ports.json"+DamagedSuffix)
		if aside, _ := os.ReadFile(path + DamagedSuffix); string(aside) != text {
			t.Errorf("%q was set aside, want %q", aside, text)
		}
	}
}

// A file written by a later release stays in place.
func TestStateFileFromANewerReleaseIsNotQuarantined(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "slice.json")
	data, err := Marshal(2, ports{Gossip: 1})
	if err == nil {
		err = Replace(path, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	var later *LaterFormatError
	err = ReadOrQuarantine(path, 1, &ports{}, slog.New(slog.DiscardHandler), "")
	if !errors.As(err, &later) || later.Format != 2 || !strings.Contains(err.Error(), path) {
		t.Errorf("%v", err)
	}
	only(t, dir, "slice.json")
}
