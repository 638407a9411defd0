package hcl

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestBackupTargetBlocksAreParsed(t *testing.T) {
	in, err := Parse("x.hcl", []byte(`
backup_target "offsite" {
  repository = "s3:https://s3.example.com/bucket"
  password   = "restic-password"
  secrets    = { AWS_SECRET_ACCESS_KEY = "s3-secret" }
  env        = { AWS_ACCESS_KEY_ID = "id" }
  check      = "5 4 * * *"
  mesh {
    schedule = "@hourly"
    keep { last = 3 }
  }
}
backup_target "nas" {
  repository  = "sftp:backup@nas:/srv/restic"
  password    = "restic-password"
  ssh_key     = "nas-key"
  known_hosts = "nas ssh-ed25519 AAAA\nnas ssh-rsa BBBB\n"
  mesh {}
}
`))
	want := []intent.BackupTarget{
		{
			Name: "offsite", Repository: "s3:https://s3.example.com/bucket", Password: "restic-password", Check: "5 4 * * *",
			Secrets: map[string]string{"AWS_SECRET_ACCESS_KEY": "s3-secret"}, Env: map[string]string{"AWS_ACCESS_KEY_ID": "id"},
			Mesh: &intent.MeshBackup{Schedule: "@hourly", Keep: intent.Keep{Last: 3}},
		},
		{
			Name: "nas", Repository: "sftp:backup@nas:/srv/restic", Password: "restic-password",
			SSHKey: "nas-key", KnownHosts: "nas ssh-ed25519 AAAA\nnas ssh-rsa BBBB\n", Mesh: &intent.MeshBackup{},
		},
	}
	if err != nil || !reflect.DeepEqual(in.BackupTargets, want) {
		t.Fatalf("%+v, %v", in.BackupTargets, err)
	}
	filled := in.Normalize()
	if nas := filled.BackupTargets[1]; nas.Check == "" || nas.Mesh.Schedule != "@daily" || nas.Mesh.Keep != intent.DefaultKeep() {
		t.Errorf("defaults: %+v, %+v", nas, nas.Mesh)
	}
	text, err := Print(filled)
	if err != nil {
		t.Fatal(err)
	}
	if back, err := Parse("x.hcl", text); err != nil || !reflect.DeepEqual(back.BackupTargets, want) {
		t.Errorf("printed as\n%s\n%v", text, err)
	}
}

// No message repeats a credential. Only the excerpt of the user's own file below it does.
func TestInvalidBackupTargetIsRefusedWithoutLeakingCredentials(t *testing.T) {
	const ssh = "ssh_key = \"k\"\nknown_hosts = \"x\""
	for _, c := range []struct{ repository, more, want string }{
		{"", "", "a repository is required"},
		{"backups", "", "want an absolute path"},
		{"/srv/../etc", "", "plain absolute path"},
		{"rclone:remote:x", "", "want an absolute path"},
		{"rest:https://me:hunter2@host/", "", "it holds credentials"},
		{"s3:me:hunter2@host/bucket", "", "it holds credentials"},
		{"azure:box:/?sig=hunter2", "", "it holds credentials"},
		{"sftp://me:hunter2@host//srv", ssh, "it holds a password"},
		{"sftp:-v:/srv", ssh, "want a server"},
		{"sftp:me@host:/srv", "", "private key"},
		{"sftp:me@host:/srv", `ssh_key = "k"`, "ssh-keyscan"},
		{"/srv", ssh, "belong to an sftp: repository"},
		{"/srv", `env = { RESTIC_PASSWORD = "hunter2" }`, "cannot set"},
		{"/srv", `secrets = { RESTIC_PASSWORD_COMMAND = "x" }`, "cannot set"},
		{"/srv", `env = { RESTIC_REPOSITORY_FILE = "/x" }`, "cannot set"},
		{"/srv", `env = { LD_PRELOAD = "/x" }`, "cannot set"},
		{"/srv", `env = { PATH = "/x" }`, "cannot set"},
		{"/srv", `env = { HOME = "/x" }`, "cannot set"},
		{"/srv", `env = { AWS_CONFIG_FILE = "/x" }`, "cannot set"},
		{"/srv", `env = { AWS_SECRET_ACCESS_KEY = "hunter2" }`, "ganglion secret set"},
		{"/srv", `secrets = { AWS_SECRET_ACCESS_KEY = "hunter2/+" }`, "not its value"},
		{"/srv", "secrets = { AWS_REGION = \"x\" }\nenv = { AWS_REGION = \"x\" }", "keep one"},
		{"/srv", `check = "often"`, "x.hcl:4:"},
		{"/srv", `mesh { schedule = "often" }`, "x.hcl:4:"},
		{"/srv", "}\nbackup_target \"x\" {", "declared twice"},
	} {
		_, err := Parse("x.hcl", []byte("backup_target \"x\" {\nrepository = \""+c.repository+"\"\npassword = \"pw\"\n"+c.more+"\n}"))
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(strings.Split(err.Error(), "\n")[0], "hunter2") {
			t.Errorf("%s %s: %v, want %s", c.repository, c.more, err, c.want)
		}
	}
}
