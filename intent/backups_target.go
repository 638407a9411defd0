package intent

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// BackupTarget is a restic repository that takes the backups of volumes, and of the mesh itself.
// No credential is part of the declaration.
type BackupTarget struct {
	Name string `json:"name" hcl:",label"`
	// Repository is the location of the repository in restic's syntax: an absolute path, or a location after one of the
	// prefixes sftp:, rest:, s3:, b2:, azure:, gs: and swift:.
	Repository string `json:"repository"`
	Password   string `json:"password"` // name of the secret with the repository's password
	// Secrets maps environment variables of restic to the names of the secrets that hold their values.
	Secrets    map[string]string `json:"secrets,omitempty"`
	Env        map[string]string `json:"env,omitempty"`         // environment variables for restic that are not secret
	SSHKey     string            `json:"ssh_key,omitempty"`     // for sftp: name of the secret with the private key
	KnownHosts string            `json:"known_hosts,omitempty"` // for sftp: the server's keys, as ssh-keyscan prints them
	// Check is the schedule on which old backups are removed and the repository is checked. Default "37 3 * * *".
	Check string      `json:"check,omitempty"`
	Mesh  *MeshBackup `json:"mesh,omitempty"` // backs up declarations, secrets and packages
	// AppendOnly says that the storage refuses deletions. The scheduled check then removes no old backups, regardless of any
	// keep setting.
	AppendOnly bool `json:"append_only,omitempty"`
}

// MeshBackup makes a backup target receive the snapshot of the mesh itself, with its keys and the packages in use.
type MeshBackup struct {
	Schedule string `json:"schedule,omitempty"` // when the mesh is backed up, written like a job's schedule; default "@daily"
	Keep     Keep   `json:"keep,omitzero"`      // which backups are kept; the defaults are the same as for volume backups
}

const (
	defaultTargetCheck  = "37 3 * * *" // a check locks the repository, so it avoids the full hours, at which backups begin
	defaultMeshSchedule = "@daily"
	maxTargetVariables  = 32
	maxKnownHosts       = 16 << 10
)

func (t BackupTarget) withDefaults() BackupTarget {
	setDefault(&t.Check, defaultTargetCheck)
	t.Mesh = mapPointer(t.Mesh, func(m MeshBackup) MeshBackup {
		setDefault(&m.Schedule, defaultMeshSchedule)
		setDefault(&m.Keep, DefaultKeep())
		return m
	})
	return t
}

func (t BackupTarget) withoutDefaults() BackupTarget {
	clearDefault(&t.Check, defaultTargetCheck)
	t.Mesh = mapPointer(t.Mesh, func(m MeshBackup) MeshBackup {
		clearDefault(&m.Schedule, defaultMeshSchedule)
		clearDefault(&m.Keep, DefaultKeep())
		return m
	})
	return t
}

// Validate returns the problems of one backup target. Their field paths are relative to the target.
func (t BackupTarget) Validate() error { return asError(t.problems()) }

func (t BackupTarget) problems() []Problem {
	var collector problemCollector
	f := collector.rootFieldPath()
	f.at("name").failIf(syntax.CheckName(t.Name))

	checkRepository(f.at("repository"), t.Repository)
	if t.Password == "" {
		f.at("password").fail("the name of a secret is required, as in password = \"restic-password\"")
	} else {
		f.at("password").checkSecretName(t.Password)
	}
	t.checkVariables(f)
	t.checkSSH(f)

	if t.Check != "" {
		f.at("check").failIf(checkSchedule(t.Check))
	}
	if t.Mesh != nil {
		if t.Mesh.Schedule != "" {
			f.at("mesh.schedule").failIf(checkSchedule(t.Mesh.Schedule))
		}
		t.Mesh.Keep.checkRetentionCounts(f.at("mesh.keep"))
	}

	return collector.problems
}

// checkSecretName validates the name of a secret. The message does not quote name, which may be the secret's value,
// written there by mistake.
func (f field) checkSecretName(name string) {
	if syntax.CheckQualifiedName(name) != nil {
		f.fail("want the name of a secret, not its value; store the value with ganglion secret set NAME")
	}
}

// checkRepository validates a restic repository. Its messages quote no part of the repository, which may hold a credential.
func checkRepository(f field, repository string) {
	kind, location, _ := strings.Cut(repository, ":")
	switch {
	case repository == "":
		f.fail("a repository is required, as in repository = \"s3:https://s3.example.com/bucket\"")
	case len(repository) > syntax.MaxText || strings.ContainsFunc(repository, func(r rune) bool { return r < ' ' || r == 0x7f }):
		f.fail("want one line of at most %d bytes", syntax.MaxText)
	case strings.HasPrefix(repository, "/"):
		if repository == "/" || path.Clean(repository) != strings.TrimSuffix(repository, "/") {
			f.fail("want the plain absolute path of a directory")
		}
	case location == "" || !slices.Contains([]string{"sftp", "rest", "s3", "b2", "azure", "gs", "swift"}, kind):
		f.fail("want an absolute path, or one of sftp:, rest:, s3:, b2:, azure:, gs: and swift: before a location")
	case kind == "sftp":
		checkSFTP(f, location)
	case strings.ContainsAny(location, "@?"):
		f.fail("it holds credentials, which every operator could read; name them in secrets, as RESTIC_REST_PASSWORD or AWS_SECRET_ACCESS_KEY")
	}
}

// checkSFTP validates user@host:/path or //user@host:port//path.
func checkSFTP(f field, location string) {
	server, _, _ := strings.Cut(strings.TrimPrefix(location, "//"), "/")
	user, host := "", server
	if i := strings.LastIndex(server, "@"); i >= 0 {
		user, host = server[:i], server[i+1:]
	}
	switch {
	case strings.Contains(user, ":"):
		f.fail("it holds a password, which ssh does not take; name a secret in ssh_key")
	case host == "" || strings.HasPrefix(host, "-") || strings.HasPrefix(user, "-") || strings.ContainsAny(server, " \"'`$\\;&|<>()%"):
		f.fail("want a server as in sftp:backup@nas.example.com:/srv/restic")
	}
}

func (t BackupTarget) checkSSH(f field) {
	if !strings.HasPrefix(t.Repository, "sftp:") {
		if t.SSHKey != "" || t.KnownHosts != "" {
			f.fail("ssh_key and known_hosts belong to an sftp: repository")
		}
		return
	}
	if t.SSHKey == "" {
		f.at("ssh_key").fail("an sftp: repository needs the name of a secret with a private key")
	} else {
		f.at("ssh_key").checkSecretName(t.SSHKey)
	}
	if strings.TrimSpace(t.KnownHosts) == "" {
		f.at("known_hosts").fail("an sftp: repository needs the server's keys, as ssh-keyscan prints them")
	}
	f.at("known_hosts").checkText(strings.ReplaceAll(t.KnownHosts, "\n", " "), maxKnownHosts)
}

func (t BackupTarget) checkVariables(f field) {
	if n := len(t.Env) + len(t.Secrets); n > maxTargetVariables {
		f.fail("%d variables; at most %d are allowed", n, maxTargetVariables)
		return
	}

	for _, name := range sortedKeys(t.Secrets) {
		if at := f.at("secrets").key(name); at.checkResticVariable(name) {
			at.checkSecretName(t.Secrets[name])
		}
	}

	for _, name := range sortedKeys(t.Env) {
		at := f.at("env").key(name)
		_, twice := t.Secrets[name]
		switch {
		case !at.checkResticVariable(name):
		case twice:
			at.fail("%s is set by secrets too; keep one", syntax.Quote(name))
		case slices.Contains([]string{"KEY", "PASSWORD", "SECRET", "TOKEN", "SAS"}, name[strings.LastIndex(name, "_")+1:]):
			at.fail("every operator could read this credential; store it with ganglion secret set NAME, and write secrets = { %s = \"NAME\" }", name)
		default:
			at.checkText(t.Env[name], syntax.MaxText)
		}
	}
}

// checkResticVariable reports whether a backup target may set the environment variable name, and records a problem if
// not. Only listed variables are allowed, because many others make restic run or load further code, or replace the
// agent's settings.
func (f field) checkResticVariable(name string) bool {
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	known := slices.ContainsFunc([]string{"AWS_", "MINIO_", "B2_", "AZURE_", "GOOGLE_", "OS_", "ST_", "RESTIC_AWS_"}, begins) ||
		slices.Contains([]string{
			"RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD", "RESTIC_CACERT", "RESTIC_TLS_CLIENT_CERT", "RESTIC_COMPRESSION", "RESTIC_PACK_SIZE",
			"RESTIC_READ_CONCURRENCY", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "GOMAXPROCS", "GOGC",
		}, name)
	runsCode := slices.Contains([]string{
		"AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AZURE_FORCE_CLI_CREDENTIAL", "GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES",
	}, name)

	if len(name) > maxEnvName || !envForm().MatchString(name) || !known || runsCode {
		f.fail("a target cannot set %s; it takes the variables of restic's storage services, such as AWS_ACCESS_KEY_ID, and those for proxies and certificates",
			syntax.Quote(name))
		return false
	}
	return true
}
