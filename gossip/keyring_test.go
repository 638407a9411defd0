package gossip

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"
)

func TestKeyringHoldsExactlyTheKeysThatWereSet(t *testing.T) {
	key := func(n byte) []byte { return bytes.Repeat([]byte{n}, 32*min(int(n), 1)) }
	k, err := NewKeyring(key(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, set := range [][2]byte{{1, 2}, {2, 1}, {2, 0}, {2, 3}, {4, 3}, {5, 6}, {1, 0}} {
		read := k.ring.GetKeys() // memberlist decrypts with it meanwhile
		kept := slices.Clone(read)
		want := slices.DeleteFunc([][]byte{key(set[0]), key(set[1])}, func(b []byte) bool { return len(b) == 0 })
		if err := k.Set(key(set[0]), key(set[1])); err != nil || !slices.EqualFunc(k.ring.GetKeys(), want, bytes.Equal) {
			t.Errorf("set %v: %v, %v", set, k.ring.GetKeys(), err)
		}
		if !slices.EqualFunc(read, kept, bytes.Equal) {
			t.Errorf("set %v: a list of a reader was changed", set)
		}
	}
	if k.Set(key(2), []byte("short")) == nil || !bytes.Equal(k.ring.GetPrimaryKey(), key(1)) {
		t.Error("an invalid key is taken, or changes the others")
	}
}

func TestHostWithARetiredKeyIsLoggedOnce(t *testing.T) {
	var out bytes.Buffer
	bridge := newLogBridge(slog.New(slog.NewTextHandler(&out, nil)))
	for _, from := range []string{"10.0.0.1:50001", "10.0.0.1:50002", "10.0.0.2:50001"} {
		bridge.Print("[ERR] memberlist: failed to receive: no installed keys could decrypt the message from=" + from)
	}
	if bytes.Count(out.Bytes(), []byte("\n")) != 2 {
		t.Errorf("want one line for each host:\n%s", &out)
	}
}
