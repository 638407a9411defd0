package hcl

import (
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestSecretBlocksAreParsed(t *testing.T) {
	const file = `app "db" {
  run {
    command = ["postgres", "$${secret.tls}"]
    env = {
      PASSWORD_FILE = "${secret.db-password}"
    }
  }
  secret "db-password" {
    env = "PGPASSWORD"
  }
  secret "tls" {
    on_change = "signal"
  }
}
`
	in, err := Parse("db.hcl", []byte(file))
	want := map[string]intent.Secret{"db-password": {Env: "PGPASSWORD"}, "tls": {OnChange: intent.OnChangeSignal}}
	if err != nil || !reflect.DeepEqual(in.WithoutDefaults().Apps[0].Secrets, want) {
		t.Fatalf("%+v, %v", in, err)
	}
	if run := in.Apps[0].Run; run.Env["PASSWORD_FILE"] != intent.SecretPath("db-password") || run.Command[1] != intent.Literal("${secret.tls}") {
		t.Errorf("read %+v", run)
	}
	in.Apps[0].Secrets["tls"] = intent.Secret{OnChange: intent.OnChangeSignal, Version: 3} // as the mesh stores it
	if text, err := Print(in); err != nil || string(text) != file {
		t.Errorf("printed %s, %v", text, err)
	}
}
