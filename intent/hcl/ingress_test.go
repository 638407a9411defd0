package hcl

import (
	"fmt"
	"strings"
	"testing"
)

func TestRoutesIngressAndMaxErrorRateAreParsedAndValidated(t *testing.T) {
	const file = `
variable "domain" { default = "example.com" }
app "web" {
  run { command = ["/bin/web"] }
  port "http" {}
  route "main" { name = "www.${var.domain}" }
  route "a.example.com" { path = %q }
  update { max_error_rate = %s }
}
`
	for _, share := range []string{"0.007", `"0.7%"`, `"0.7 %"`} {
		in, err := Parse("a.hcl", fmt.Appendf(nil, file, "/api", share))
		if err != nil {
			t.Fatal(err)
		}
		if a := in.Apps[0]; a.Update.MaxErrorRate != 0.007 || fmt.Sprint(a.Routes) != "[www.example.com a.example.com/api]" {
			t.Errorf("%s: %v, %v", share, a.Update.MaxErrorRate, a.Routes)
		}
	}
	in, err := Parse("a.hcl", fmt.Appendf(nil, file, "/", `"100%"`))
	if err != nil || !in.Apps[0].Update.IgnoresErrors() {
		t.Fatalf("100%%: %+v, %v", in, err)
	}
	if text, err := Print(in); err != nil || !strings.Contains(string(text), `max_error_rate = "100%"`) {
		t.Errorf("printed: %s, %v", text, err)
	}
	for src, want := range map[string]string{
		fmt.Sprintf(file, "api", "0.1"): "a.hcl:7:",
		fmt.Sprintf(file, "/", "0"):     "a.hcl:8:",
		fmt.Sprintf(file, "/", "5"):     `write 0.05 or "5%"`,
		fmt.Sprintf(file, "/", "1"):     `write "1%" for one`,
		"ingress {}\ningress {}\n":      "declared twice, first at a.hcl:1",
		"ingress {\n hosts = []\n}\n":   "hosts is empty",
		"\ningress { address = \"x\" }": "a.hcl:2:",
	} {
		if _, err := Parse("a.hcl", []byte(src)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}
