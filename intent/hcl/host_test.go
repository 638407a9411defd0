package hcl

import (
	"strings"
	"testing"
)

func TestInvalidHostBlocksAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		`host "*" { bind = "10.0.0.1" }`:                                   `"bind"`,
		`host "web-*" {}`:                                                  "name",
		`host "*" { http = ":22" }`:                                        "want 1024 to 32767",
		`host "*" { http = "7980" }`:                                       "an IP address and a port",
		`host "*" { host_paths = ["srv"] }`:                                "an absolute path",
		`host "*" { local_repairs = ["ip link set eth0 up"] }`:             "absolute path",
		`host "*" { local_repairs = ["ganglion.service"] }`:                "ganglion's own",
		`host "*" { reflex_units = ["ganglion.service"] }`:                 "ganglion's own",
		`host "h" { reflex_addresses = { "10.0.0.1/24" = "eth0" } }`:       "its network is 10.0.0.0/24",
		`host "h" { nats_stream = true }`:                                  `move them to host "*"`,
		`host "h" { nats_stream_age = "1h" }`:                              `move them to host "*"`,
		`host "*" { nats_stream_size = "100KiB" }`:                         "at least 1MiB",
		`host "*" { labels = { a = "` + strings.Repeat("x", 300) + `" } }`: "256",
		"host \"*\" {}\nhost \"*\" {}":                                     `"*"`,
	} {
		_, err := Parse("x.hcl", []byte(text))
		if err == nil {
			t.Errorf("%s: accepted", text)
		} else if first, _, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(first, want) || !strings.HasPrefix(first, "x.hcl:") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
