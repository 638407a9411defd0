package state

import (
	"errors"
	"testing"
)

// An entry that a release does not know halts it, unless it may be skipped.
func TestUnknownRaftCommandIsAnErrorUnlessMarkedIgnorable(t *testing.T) {
	encode := func(e envelope) []byte {
		data, err := commandCodec.enc.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	empty := []byte{0xa0}
	var unknown *UnknownCommandError
	if _, err := DecodeCommand(encode(envelope{Version: 1, Kind: "teleport", Body: empty})); !errors.As(err, &unknown) || unknown.Kind != "teleport" {
		t.Errorf("unknown kind: %v", err)
	}
	if _, err := DecodeCommand(encode(envelope{Version: 2, Kind: "heartbeat", Body: empty})); !errors.As(err, &unknown) {
		t.Errorf("later version: %v", err)
	}
	c, err := DecodeCommand(encode(envelope{Version: 9, Ignorable: true, Kind: "teleport", Body: empty, RequestID: "r"}))
	if err != nil || c.Heartbeat == nil || c.RequestID != "r" {
		t.Errorf("ignorable: %+v, %v", c, err)
	}
	for name, data := range map[string][]byte{
		"nothing": nil, "half": encode(envelope{Version: 1, Kind: "heartbeat", Body: empty})[:5],
		"unknown field":  encode(envelope{Version: 1, Kind: "delete_app", Body: []byte{0xa1, 0x61, 'x', 0x00}}),
		"request_id":     encode(envelope{Version: 1, Kind: "request_id", Body: empty}),
		"trailing bytes": append(encode(envelope{Version: 1, Kind: "heartbeat", Body: empty}), 0),
		"too large":      make([]byte, MaxCommand+1),
	} {
		if c, err := DecodeCommand(data); err == nil {
			t.Errorf("%s was read as %+v", name, c)
		}
	}
	if _, err := EncodeCommand(Command{}); err == nil {
		t.Error("an empty command was encoded")
	}
	if _, err := EncodeCommand(Command{DeleteApp: &DeleteApp{Name: "A/b"}}); err != nil {
		t.Errorf("a name that Apply rejects must still encode: %v", err)
	}
	if _, err := EncodeCommand(Command{DeleteApp: &DeleteApp{Name: "a\xff"}}); err == nil {
		t.Error("a command was encoded that no voter could decode")
	}
	if _, err := EncodeCommand(Command{PutToken: &PutToken{ID: "t", Hash: make([]byte, MaxCommand)}}); err == nil {
		t.Error("a command was encoded that is too large to decode")
	}
}
