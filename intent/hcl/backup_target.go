package hcl

import (
	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
)

func decodeBackupTarget(b top) intent.BackupTarget {
	b.read(b.body, []string{"repository", "password", "secrets", "env", "ssh_key", "known_hosts", "check"}, []string{"mesh"})
	t := intent.BackupTarget{Name: b.name}
	b.str("repository", &t.Repository)
	b.str("password", &t.Password)
	b.stringMap("secrets", &t.Secrets)
	b.stringMap("env", &t.Env)
	b.str("ssh_key", &t.SSHKey)
	b.str("known_hosts", &t.KnownHosts)
	b.str("check", &t.Check)
	b.one("mesh", func(c *block, body hcl.Body) {
		c.read(body, []string{"schedule"}, []string{"keep"})
		t.Mesh = &intent.MeshBackup{}
		c.str("schedule", &t.Mesh.Schedule)
		decodeKeep(c, &t.Mesh.Keep)
	})
	return t
}

func (s section) backupTarget(t intent.BackupTarget) {
	s.text("repository", t.Repository)
	s.text("password", t.Password)
	s.object("secrets", t.Secrets)
	s.object("env", t.Env)
	s.text("ssh_key", t.SSHKey)
	s.text("known_hosts", t.KnownHosts)
	s.text("check", t.Check)
	if m := t.Mesh; m != nil {
		s := section{s.body.AppendNewBlock("mesh", nil).Body()} // also if it is empty
		s.text("schedule", m.Schedule)
		s.keep(m.Keep)
	}
}
