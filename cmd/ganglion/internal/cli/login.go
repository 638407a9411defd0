package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/credentials"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// pendingFile holds the key of a login that is not complete. A repeated login uses the same
	// key, and so spends no second use of the token.
	pendingFile = "pending.json"

	defaultMeshPort = "7947"
)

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
		l, err := newLogin(args[0], text, cmp.Or(dir, credentials.Dir(c.getenv)))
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
	fmt.Fprintf(c.out, "Operator %s of mesh %s may %s %s. The credentials are in %s. To use them:\n\n", res.Name, res.Mesh, res.Rights, until, textfile.OneLine(res.Dir))
	fmt.Fprintf(c.out, "  export GANGLION_ADDR=%s\n", shellWord(res.Addr))
	if res.Dir != credentials.Dir(c.getenv) || credentials.Path(c.getenv, 0) != filepath.Join(res.Dir, credentials.Files[0]) {
		for i, name := range credentials.Vars {
			fmt.Fprintf(c.out, "  export %s=%s\n", name, shellWord(filepath.Join(res.Dir, credentials.Files[i])))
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
	ca, _ := os.ReadFile(filepath.Join(l.dir, credentials.Files[2])) // an unreadable file has no hash
	if hash, err := trust.CAHash(ca); err == nil && hash == l.token.CAHash {
		return nil
	}
	for _, name := range credentials.Files {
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
		return res, errors.New(textfile.OneLine(refused.Why))
	} else if err != nil {
		return res, fmt.Errorf("%w; check the host and its mesh port", err)
	}
	id, err := trust.NewIdentity(trust.Credentials{MeshID: resp.MeshID, Role: resp.Role, Host: l.token.ID, CertPEM: resp.Cert, KeyPEM: k.Key, CAPEM: resp.CA})
	if err != nil {
		return res, err
	}
	res = loginResult{Mesh: resp.MeshName, Addr: "https://" + l.addr, Dir: l.dir}
	agent, err := api.Dial(res.Addr, id.ClientTLS(trust.ALPNH2))
	if err != nil {
		return res, err
	}
	defer agent.CloseIdle()
	if res.Operator, err = client.New(client.Config{Agent: agent}).Operator(ctx, l.token.ID); err != nil {
		return res, fmt.Errorf("try the new certificate: %w; run the command again, with a host of this release", err)
	}
	return res, l.store([3][]byte{resp.Cert, k.Key, resp.CA})
}

// store writes the credentials, in the order of credentials.Files, and completes the login.
func (l login) store(contents [3][]byte) error {
	for _, i := range []int{2, 1, 0} { // the authority first: checkDir then accepts a second attempt
		if err := writeWhole(filepath.Join(l.dir, credentials.Files[i]), contents[i]); err != nil {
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
	return "'" + strings.ReplaceAll(textfile.OneLine(s), "'", `'\''`) + "'"
}
