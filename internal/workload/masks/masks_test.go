package masks

import (
	"strings"
	"testing"
)

func TestRedactorMasksSecretValues(t *testing.T) {
	m := New()
	for name, value := range map[string]string{"short": "12345", "pw": "hunter2", "longer": "hunter2-and-more", "pem": "first line\r\nsecond line\n\n"} {
		m = m.WithCurrentSecrets(m.Fingerprints(name, []byte(value)))
	}
	got := m.Redact("pid 12345: hunter2, hunter2-and-more\nkey: second line\nhunter2hunter2")
	if want := "pid 12345: [secret pw], [secret longer]\nkey: [secret pem]\n[secret pw][secret pw]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A secret is found at each place of a line, whatever stands around it.
func FuzzSecretIsMaskedAtEachOffset(f *testing.F) {
	f.Add("level=info é \xff\x00 msg=\"a long enough line\"\nand another")
	r := New()
	r = r.WithCurrentSecrets(r.Fingerprints("key", []byte("hunter")))
	f.Fuzz(func(t *testing.T, text string) {
		for i := range min(len(text), 200) + 1 {
			line := text[:i] + "hunter" + text[i:]
			if got, want := r.Redact(line), strings.ReplaceAll(line, "hunter", "[secret key]"); got != want {
				t.Fatalf("%q, want %q", got, want)
			}
		}
	})
}
