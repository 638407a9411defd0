package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/trust"
)

// The variables that name the credentials for https, and the files in which login stores them.
var (
	credentialVars  = [3]string{"GANGLION_CERT", "GANGLION_KEY", "GANGLION_CA"}
	credentialFiles = [3]string{"cert.pem", "key.pem", "ca.pem"}
)

const (
	// pendingFile holds the key of a login that is not complete. A repeated login uses the same
	// key, and so spends no second use of the token.
	pendingFile = "pending.json"

	defaultMeshPort = "7947"
)

// loginDir returns the default directory of the credentials; empty if the user has no home.
func (c *cli) loginDir() string {
	if dir := c.getenv("XDG_CONFIG_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "ganglion")
	}
	if home := c.getenv("HOME"); home != "" {
		return filepath.Join(home, ".config", "ganglion")
	}
	return ""
}

// credentialPath returns the file for credentialVars[i]; empty if there is none. The files of a
// login count only if no variable is set, so that two sets never mix.
func (c *cli) credentialPath(i int) string {
	dir := c.loginDir()
	if dir == "" || c.getenv(credentialVars[0])+c.getenv(credentialVars[1])+c.getenv(credentialVars[2]) != "" {
		return c.getenv(credentialVars[i])
	}
	path := filepath.Join(dir, credentialFiles[i])
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return path
}

const loginLong = `Trades the token of an operator for a certificate, through any host of the mesh.
It needs no agent on this machine.

The key is made here and is never sent. cert.pem, key.pem and ca.pem are stored in
~/.config/ganglion, where all commands find them if GANGLION_ADDR is an https
address. For a second mesh, choose another directory with --dir.`

// loginResult is the JSON output of login.
type loginResult struct {
	Mesh string `json:"mesh"`
	Addr string `json:"addr"`
	Dir  string `json:"dir"`
	api.Operator
}

func loginCommand(c *cli) *cobra.Command {
	var token, tokenFile, dir string
	cmd := &cobra.Command{Use: "login HOST[:PORT] --token T", Short: "Get an operator's certificate for this machine", Long: loginLong, Args: args(cobra.ExactArgs(1))}
	cmd.Flags().StringVar(&token, "token", "", "token that ganglion token create --role operator printed")
	cmd.Flags().StringVar(&tokenFile, "token-file", "", "file to read the token from")
	cmd.Flags().StringVar(&dir, "dir", "", "directory for the credentials (default ~/.config/ganglion)")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		text, err := tokenOf("login", token, tokenFile)
		if err != nil {
			return err
		}
		l, err := newLogin(args[0], text, cmp.Or(dir, c.loginDir()))
		if err != nil {
			return usagef("login: %w", err)
		}
		res, err := l.run(cmd.Context())
		if err != nil {
			return fmt.Errorf("login: %w", err)
		}
		if f.json() {
			return c.printJSON(res)
		}
		printLogin(c, res)
		return nil
	}
	return cmd
}

func printLogin(c *cli, res loginResult) {
	until := "until the token is revoked"
	if res.Expires != nil {
		until = "until " + clockText(*res.Expires)
	}
	fmt.Fprintf(c.out, "Operator %s of mesh %s may %s %s. The credentials are in %s. To use them:\n\n", res.Name, res.Mesh, res.Rights, until, oneLine(res.Dir))
	fmt.Fprintf(c.out, "  export GANGLION_ADDR=%s\n", shellWord(res.Addr))
	if res.Dir != c.loginDir() || c.credentialPath(0) != filepath.Join(res.Dir, credentialFiles[0]) {
		for i, name := range credentialVars {
			fmt.Fprintf(c.out, "  export %s=%s\n", name, shellWord(filepath.Join(res.Dir, credentialFiles[i])))
		}
	}
}

// login is one trade of a token for credentials.
type login struct {
	addr  string // of a mesh port
	token trust.Token
	dir   string
}

// newLogin checks the arguments of a login, before a use of the token is spent.
func newLogin(host, token, dir string) (l login, err error) {
	if l.token, err = trust.ParseToken(token); err != nil {
		return l, err
	}
	if l.token.Role != trust.RoleOperator {
		return l, fmt.Errorf("token %s is for hosts; make one with ganglion token create --role operator", l.token.ID)
	}
	l.addr = strings.TrimSuffix(strings.TrimPrefix(host, "https://"), "/")
	if l.addr == "" || strings.Contains(l.addr, "/") {
		return l, fmt.Errorf("host %.80q: want HOST or HOST:PORT", host)
	}
	if _, _, err := net.SplitHostPort(l.addr); err != nil {
		l.addr = net.JoinHostPort(strings.Trim(l.addr, "[]"), defaultMeshPort)
	}
	if dir == "" {
		return l, errors.New("HOME is not set; name a directory for the credentials with --dir")
	}
	if l.dir, err = filepath.Abs(dir); err != nil {
		return l, err
	}
	return l, l.checkDir()
}

// checkDir refuses a directory with files that the login would replace, unless they are
// credentials of the same mesh.
func (l login) checkDir() error {
	ca, _ := os.ReadFile(filepath.Join(l.dir, credentialFiles[2])) // an unreadable file has no hash
	if hash, err := trust.CAHash(ca); err == nil && hash == l.token.CAHash {
		return nil
	}
	for _, name := range credentialFiles {
		if _, err := os.Lstat(filepath.Join(l.dir, name)); err == nil {
			return fmt.Errorf("%s holds %s of another mesh or program; choose another directory with --dir", l.dir, name)
		}
	}
	return nil
}

// loginKey is the content of pendingFile.
type loginKey struct {
	Key []byte `json:"key"` // PEM
	CSR []byte `json:"csr"` // PEM
}

// key returns the key of an earlier attempt, or stores a new one.
func (l login) key() (k loginKey, err error) {
	path := filepath.Join(l.dir, pendingFile)
	if b, err := os.ReadFile(path); err == nil && json.Unmarshal(b, &k) == nil && len(k.Key) > 0 && len(k.CSR) > 0 {
		return k, nil
	}
	if k.CSR, k.Key, err = trust.NewCSR(l.token.ID); err != nil {
		return k, err
	}
	b, err := json.Marshal(k)
	if err == nil {
		err = os.MkdirAll(l.dir, 0o700)
	}
	if err == nil {
		err = writeWhole(path, b)
	}
	return k, err
}

func (l login) run(ctx context.Context) (res loginResult, err error) {
	k, err := l.key()
	if err != nil {
		return res, fmt.Errorf("store key: %w; choose another directory with --dir", err)
	}
	resp, err := trust.Login(ctx, l.addr, l.token, k.CSR)
	if refused, ok := errors.AsType[*trust.JoinRefused](err); ok {
		return res, errors.New(oneLine(refused.Why))
	} else if err != nil {
		return res, fmt.Errorf("%w; check the host and its mesh port", err)
	}
	id, err := trust.NewIdentity(trust.Credentials{MeshID: resp.MeshID, Role: resp.Role, Host: l.token.ID, CertPEM: resp.Cert, KeyPEM: k.Key, CAPEM: resp.CA})
	if err != nil {
		return res, err
	}
	res = loginResult{Mesh: resp.MeshName, Addr: "https://" + l.addr, Dir: l.dir}
	client, err := api.Dial(res.Addr, id.ClientTLS(trust.ALPNH2))
	if err != nil {
		return res, err
	}
	defer client.CloseIdle()
	if err := client.Get(ctx, "/v1/operators/"+l.token.ID, nil, &res.Operator); err != nil {
		return res, fmt.Errorf("try the new certificate: %w; run the command again, with a host of this release", err)
	}
	return res, l.store([3][]byte{resp.Cert, k.Key, resp.CA})
}

// store writes the credentials, in the order of credentialFiles, and completes the login.
func (l login) store(contents [3][]byte) error {
	for _, i := range []int{2, 1, 0} { // the authority first: checkDir then accepts a second attempt
		if err := writeWhole(filepath.Join(l.dir, credentialFiles[i]), contents[i]); err != nil {
			return fmt.Errorf("store credentials: %w; run the command again", err)
		}
	}
	return os.Remove(filepath.Join(l.dir, pendingFile))
}

// shellWord quotes s for a shell, unless that is not needed.
func shellWord(s string) string {
	plain := func(r rune) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("/:._-", r)
	}
	if strings.TrimFunc(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(oneLine(s), "'", `'\''`) + "'"
}
