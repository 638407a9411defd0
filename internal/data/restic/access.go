//go:build linux

package restic

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var (
	inheritedEnv = []string{"PATH", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy", "SSL_CERT_FILE", "SSL_CERT_DIR"}
	envName      = lazyregexp.New(`^[A-Za-z_]\w*$`)
	// reservedEnv matches the variables that users may not set: they would replace the repository or its password, or choose
	// the code that runs.
	reservedEnv = lazyregexp.New(`^(PATH$|LD_|RESTIC_(REPOSITORY|PASSWORD))`)

	scheme   = lazyregexp.New(`^[a-z0-9]+:`)
	userinfo = lazyregexp.New(`://[^/\s]*@`)
	sshName  = lazyregexp.New(`^\w[\w.:@%-]*$|^::[\da-fA-F:.]*$`)
)

// localPath returns the repository's path, and reports whether the repository is a directory on this host.
func (r Repository) localPath() (path string, ok bool) {
	path, ok = strings.CutPrefix(r.Location, "local:")
	return path, ok || !scheme().MatchString(path)
}

// WithCredentialsInURL returns r with the credentials of a REST server added to its location. Before 0.16.1, restic does not take them
// from the environment.
func (r Repository) WithCredentialsInURL() Repository {
	if scheme, rest, ok := strings.Cut(r.Location, "://"); ok && strings.HasPrefix(scheme, "rest:") && r.Env["RESTIC_REST_USERNAME"] != "" {
		r.Location = scheme + "://" + url.UserPassword(r.Env["RESTIC_REST_USERNAME"], r.Env["RESTIC_REST_PASSWORD"]).String() + "@" + rest
	}
	return r
}

// maskLocationCredentials returns the location with its credentials masked, and the credentials that it has removed.
func (r Repository) maskLocationCredentials() (public string, secrets []string) {
	public = r.Location
	if _, local := r.localPath(); local {
		return public, nil
	}
	if head, options, ok := strings.Cut(public, ","); ok && strings.HasPrefix(head, "rclone:") {
		return head + ",***", strings.FieldsFunc(options, func(c rune) bool { return strings.ContainsRune(`,=:"'`, c) })
	}

	start := len(scheme().FindString(public))
	if i := strings.Index(public, "://"); i >= 0 {
		start = i + len("://")
	}
	if at := strings.LastIndex(public, "@"); at > start {
		info := public[start:at]
		if _, password, ok := strings.Cut(info, ":"); ok || !strings.HasPrefix(public, "sftp:") {
			unescaped, _ := url.PathUnescape(password)
			public, secrets = public[:start]+"***"+public[at:], []string{info, password, unescaped}
		}
	}

	if head, query, ok := strings.Cut(public, "?"); ok {
		public, secrets = head+"?***", append(secrets, query)
	}
	return public, secrets
}

// redact removes secrets from restic's output. It leaves very short secrets alone, because replacing one would garble the
// text and thereby reveal it.
func (r Repository) redact(text string) string {
	const shortest = 4
	_, secrets := r.maskLocationCredentials()
	secrets = append(slices.AppendSeq(secrets, maps.Values(r.Env)), r.Password)
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, secret := range secrets {
		if len(secret) >= shortest {
			text = strings.ReplaceAll(text, secret, "***")
		}
	}
	if text = userinfo().ReplaceAllString(text, "://***@"); r.Alias != "" {
		return r.hideLocation(text)
	}
	return text
}

var (
	// remoteLocation splits a location into its server, or its bucket if it names no server, and its path.
	remoteLocation = lazyregexp.New(`^\w+:(?:(?:https?:)?//)?(?:.*@)?(\[[^]]*]|[^/:]*)(?::\d+(?:/|$))?[:/]*([^?]*)`)
	wordOfMessage  = lazyregexp.New(`[^\s"]*[^\s":,;.]`)
)

// ipAddress matches the addresses to which a server's name may resolve, as Go and ssh print them.
const ipAddress = `\d+(\.\d+){3}|[\da-f]*::[\da-f:]*[\da-f]|[\da-f]+(:[\da-f]+){7}`

// hideLocation masks each word of a message that has a part of the repository's location, or an IP address.
func (r Repository) hideLocation(text string) string {
	dir, local := r.localPath()
	parts := []string{regexp.QuoteMeta(filepath.Clean(dir))}
	if m := remoteLocation().FindStringSubmatch(r.Location); !local && m != nil {
		server, path := strings.Trim(m[1], "[]"), strings.Trim(m[2], "/")
		if strings.HasPrefix(r.Location, "s3:") { // messages name the bucket without the path in it
			path, _, _ = strings.Cut(path, "/")
		}
		parts = []string{ipAddress}
		if server != "" {
			parts = append(parts, `\b`+regexp.QuoteMeta(server)+`\b`)
		}
		if path != "" { // a path such as "backups" may also be a plain word, so it counts only beside a separator
			parts = append(parts, `[/:]`+regexp.QuoteMeta(path)+`\b`, `\b`+regexp.QuoteMeta(path)+`/`)
		}
	}

	// A path may have spaces, so the parts are marked before the text is split into words.
	const mark = "\x00"
	text = regexp.MustCompile(strings.ToValidUTF8("(?i)"+strings.Join(parts, "|"), ".")).ReplaceAllString(text, mark)
	return wordOfMessage().ReplaceAllStringFunc(text, func(word string) string {
		if strings.Contains(word, mark) {
			return "***"
		}
		return word
	})
}

func (r Repository) validate() *Error {
	if r.Password == "" {
		return &Error{Kind: KindPassword, Cause: "the password is empty", Remedy: "set a password"}
	}

	for name := range r.Env {
		if !envName().MatchString(name) || reservedEnv().MatchString(name) {
			name, _, _ = strings.Cut(name, "=")
			return &Error{Cause: fmt.Sprintf("the variable %q cannot be set for restic", name), Remedy: "remove the variable"}
		}
	}

	dir, local := r.localPath()
	if !local {
		// restic's own message would quote a part of the password.
		if address := scheme().ReplaceAllString(r.Location, ""); strings.HasPrefix(address, "http") {
			if _, err := url.Parse(address); err != nil {
				return &Error{Cause: "the location is not a valid URL", Remedy: "percent-encode special characters"}
			}
		}
		return nil
	}
	if !filepath.IsAbs(dir) {
		return &Error{Cause: "the location is a relative path", Remedy: "use an absolute path, or a prefix such as s3:, sftp: or rest:"}
	}
	return nil
}

// environ returns restic's environment. Secrets are passed there, because all users can read a process's arguments.
func (r Repository) environ(password string) (env []string) {
	for _, name := range inheritedEnv {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	for name, value := range r.Env {
		env = append(env, name+"="+value)
	}
	return append(env, "RESTIC_REPOSITORY="+r.Location, "RESTIC_PASSWORD="+password, "RESTIC_PROGRESS_FPS=1", "TZ=UTC")
}

// sshTarget returns the ssh arguments that name the server of an sftp location. The arguments contain no character that a
// shell expands.
func sshTarget(location string) (string, *Error) {
	var user, host, port string
	if u, err := url.Parse(location); err == nil && u.Host != "" {
		user, host, port = u.User.Username(), u.Hostname(), u.Port()
	} else if rest := strings.TrimPrefix(location, "sftp:"); !strings.HasPrefix(rest, "//") {
		host, _, _ = strings.Cut(rest, ":")
		if at := strings.LastIndex(host, "@"); at >= 0 {
			user, host = host[:at], host[at+1:]
		}
	}

	if !sshName().MatchString(host) || user != "" && !sshName().MatchString(user) {
		return "", &Error{Cause: "the location has no valid user and host", Remedy: "write sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH"}
	}
	args := "-s -- " + host + " sftp"
	if user != "" {
		args = "-l " + user + " " + args
	}
	if port != "" {
		args = "-p " + port + " " + args
	}
	return args, nil
}

// sshOption returns the restic option that sets the ssh command for an SFTP repository. The SSH key and known_hosts go into
// in-memory files, so that a crash leaves no key on disk. The caller must pass the returned files to restic, and close them
// even on error. Since ssh closes inherited descriptors, it reads the files through restic's /proc/PID/fd.
//
// If controlSocketDir is not empty, ssh keeps its connection open for 30 seconds, for reuse by the next run of restic. One
// backup runs restic many times, and a firewall rule such as `ufw limit` would refuse the sixth login.
func (r Repository) sshOption(controlSocketDir string) (option string, files []*os.File, failure *Error) {
	target, failure := sshTarget(r.Location)
	if failure != nil {
		return "", nil, failure
	}

	option = "--option=sftp.command=sh -c 'exec ssh -oBatchMode=yes -oConnectTimeout=20 -oServerAliveInterval=15 -oServerAliveCountMax=3 "
	for _, file := range []struct{ content, flags string }{
		{r.SSHKey, "-oIdentitiesOnly=yes -oIdentityFile="},
		{r.KnownHosts, "-oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oGlobalKnownHostsFile=/dev/null -oUserKnownHostsFile="},
	} {
		if file.content == "" {
			continue
		}
		fd, err := unix.MemfdCreate("ssh", unix.MFD_CLOEXEC)
		if err == nil {
			f := os.NewFile(uintptr(fd), "ssh")
			files = append(files, f)
			_, err = f.WriteString(strings.TrimSpace(file.content) + "\n") // ssh refuses a key without the last line end
			err = cmp.Or(err, f.Chmod(0o600))
		}
		if err != nil {
			return "", files, &Error{Cause: "make a file for ssh: " + err.Error(), Remedy: "check this host's free memory"}
		}
		option += fmt.Sprintf("%s/proc/$PPID/fd/%d ", file.flags, 2+len(files))
	}

	if controlSocketDir != "" && os.MkdirAll(controlSocketDir, 0o700) == nil {
		if dir, err := os.Open(controlSocketDir); err == nil { // passed as a descriptor, because its path may be too long for a socket address
			files = append(files, dir)
			login := sha256.Sum256(fmt.Appendf(nil, "%q", []string{target, r.SSHKey, r.KnownHosts}))
			option += fmt.Sprintf("-oControlMaster=auto -oControlPersist=30 -oControlPath=/proc/$PPID/fd/%d/ssh-%.12x ", 2+len(files), login)
		}
	}
	return option + target + "'", files, nil
}
