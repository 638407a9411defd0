package masks

import "testing"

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
