package artifact

import (
	"bytes"
	"compress/gzip"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
)

// checkGzip checks that the standard library's reader restores the content, whatever the
// size of the writes. It returns the compressed size.
func checkGzip(t *testing.T, in []byte, piece int) (size int) {
	t.Helper()
	var out bytes.Buffer
	z := newGzipWriter(&out)
	for rest := in; len(rest) > 0; rest = rest[min(piece, len(rest)):] {
		if _, err := z.Write(rest[:min(piece, len(rest))]); err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	size = out.Len()
	r, err := gzip.NewReader(&out)
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(r)
	if err != nil || !bytes.Equal(got, in) {
		t.Fatalf("%d of %d bytes come back: %v", len(got), len(in), err)
	}
	return size
}

func TestGzipWriter(t *testing.T) {
	rnd := rand.NewChaCha8([32]byte{1})
	noise := make([]byte, 2*gzipBlock+77)
	_, _ = rnd.Read(noise)
	text := []byte(strings.Repeat("every copy of an app has a number; ", 20_000))
	skewed := make([]byte, gzipBlock) // code lengths beyond 15 bits, were they not flattened
	for i, at, n := 0, 0, 1; at < len(skewed); i, at, n = i+1, at+n, n*2 {
		for j := at; j < min(at+n, len(skewed)); j++ {
			skewed[j] = byte(i)
		}
	}
	rand.New(rnd).Shuffle(len(skewed), func(i, j int) { skewed[i], skewed[j] = skewed[j], skewed[i] })
	for name, c := range map[string]struct {
		in   []byte
		most int // bytes
	}{
		"nothing": {nil, 30}, "a byte": {[]byte("x"), 300}, "noise": {noise, len(noise) + len(noise)/100},
		"text": {text, len(text) / 50}, "zeros": {make([]byte, 3*gzipBlock), 10_000}, "skewed": {skewed, len(skewed) / 2},
		"one block":   {noise[:gzipBlock], gzipBlock + gzipBlock/100},
		"far matches": {append(noise[:gzipWindow:gzipWindow], noise[:gzipWindow]...), gzipWindow + gzipWindow/10},
	} {
		for _, piece := range []int{1 << 20, 1000} {
			if size := checkGzip(t, c.in, piece); size > c.most {
				t.Errorf("%s: %d bytes become %d, want %d at most", name, len(c.in), size, c.most)
			}
		}
	}
}

func FuzzGzipWriter(f *testing.F) {
	f.Add([]byte("abcabcabcabcabcabc"), 2)
	f.Fuzz(func(t *testing.T, in []byte, piece int) { checkGzip(t, in, max(piece, 1)) })
}
