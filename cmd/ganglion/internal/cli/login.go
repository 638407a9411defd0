package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/login/failover"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// pendingKeyFile is the file that holds the private key of an unfinished login. A repeated login reuses the key, and
	// so does not spend another use of the token.
	pendingKeyFile = "pending.json"

	defaultMeshPort = "7947"
)

const loginLong = `Trades the token of an operator for a certificate, through any host of the mesh.
It needs no agent on this machine.

The key is made here and is never sent. The login is stored below ~/.config/ganglion
with the hosts of the mesh, and commands go on at another host when one fails.
A login to another mesh is kept beside it; ganglion logins lists them.

With --as and no token, HOST becomes the address of that login.
With --dir it only writes cert.pem, key.pem and ca.pem there, as for a CI system.`

// loginResult is the JSON output of login.
type loginResult struct {
	Mesh  string       `json:"mesh"`
	Addr  string       `json:"addr"`
	Dir   string       `json:"dir"`
	Login string       `json:"login,omitempty"` // the name of the login; empty with --dir
	Hosts []login.Host `json:"hosts"`
	api.Operator
}

func loginCommand(c *cli) *cobra.Command {
	var token, tokenFile, dir, name string
	cmd := &cobra.Command{
		Use: "login HOST[:PORT] --token T", Short: "Get an operator's certificate for this machine",
		Long: loginLong, Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().StringVar(&token, "token", "", "token that ganglion token create --role operator printed")
	cmd.Flags().StringVar(&tokenFile, "token-file", "", "file to read the token from")
	cmd.Flags().StringVar(&dir, "dir", "", "directory for the credentials (default ~/.config/ganglion)")
	cmd.Flags().StringVar(&name, "as", "", "name of the login (default: that of the mesh)")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		l := &loginCmd{store: login.Open(c.getenv)}
		run := l.exchangeToken
		name = cmp.Or(name, c.login)
		if l.addr, err = parseLoginAddr(args[0]); err != nil {
			return usagef("login: %w", err)
		}
		if l.entry, err = l.store.Find(name); err == nil && token+tokenFile+dir == "" {
			run = l.changeAddress
		} else if token, err = readTokenFlags("login", token, tokenFile); err != nil {
			return err
		} else if err = l.prepareLogin(token, name, dir, login.Dir(c.getenv)); err != nil {
			return usagef("login: %w", err)
		}

		res, err := run(cmd.Context())
		if err != nil {
			return fmt.Errorf("login: %w", err)
		}
		if f.isJSON() {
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
		until = "until " + localTimeText(*res.Expires)
	}
	fmt.Fprintf(c.out, "Operator %s of mesh %s may %s %s. The credentials are in %s.",
		res.Name, res.Mesh, rightsText(res.Rights), until, textfile.OneLine(res.Dir))

	if res.Login == "" {
		addrs := []string{res.Addr}
		for _, h := range res.Hosts {
			if addr := "https://" + h.Addr; addr != res.Addr && len(addrs) < login.MaxHosts {
				addrs = append(addrs, addr)
			}
		}
		fmt.Fprintf(c.out, " To use them:\n\n  export GANGLION_ADDR=%s\n", shellquote.Word(strings.Join(addrs, ",")))
		for i, name := range login.Vars {
			fmt.Fprintf(c.out, "  export %s=%s\n", name, shellquote.Word(filepath.Join(res.Dir, login.Files[i])))
		}
		return
	}

	fmt.Fprintf(c.out, "\n%s\n", c.defaultAgentText())
	if t, _ := login.Choose(c.getenv, "", "", login.HasLocalAgent()); t.Addr != "" || t.Login == nil || t.Login.Name != res.Login {
		fmt.Fprintf(c.out, "For this login, say --login %s, or make it the default: ganglion logins use %[1]s\n", res.Login)
	}
}

// loginCmd holds the state of one run of ganglion login.
type loginCmd struct {
	addr            string // the address of a host's mesh port
	token           trust.Token
	store           login.Store
	entry           login.Login // the login that is created or replaced
	credentialsOnly bool        // write only the credentials to entry.Dir, and record no login
}

func parseLoginAddr(host string) (string, error) {
	addr := strings.TrimSuffix(strings.TrimPrefix(host, "https://"), "/")
	if _, _, err := net.SplitHostPort(addr); err != nil {
		addr = net.JoinHostPort(strings.Trim(addr, "[]"), defaultMeshPort)
	}
	if login.CheckAddr(addr) != nil {
		return "", fmt.Errorf("host %.80q: want HOST or HOST:PORT", host)
	}
	return addr, nil
}

// prepareLogin validates the arguments and chooses a directory for the credentials. It runs before the mesh is contacted, so
// that a mistake does not waste a single-use token.
func (l *loginCmd) prepareLogin(token, name, dir, storeDir string) (err error) {
	if l.token, err = trust.ParseToken(token); err != nil {
		return err
	}
	switch {
	case l.token.Role != trust.RoleOperator:
		return fmt.Errorf("token %s is for hosts; make one with ganglion token create --role operator", l.token.ID)
	case dir == "":
		l.entry, err = l.store.FindOrPrepareLogin(name, l.token.CAHash)
	case name != "":
		return errors.New("--dir and --as exclude each other")
	default:
		l.entry.Dir, err = filepath.Abs(dir)
		if l.credentialsOnly = l.entry.Dir != storeDir; !l.credentialsOnly {
			if all := l.store.List(); len(all) > 0 && all[0].Dir == storeDir {
				l.entry = all[0]
			}
		}
	}
	if err != nil {
		return err
	}

	if file := login.FirstCredentialFileIn(l.entry.Dir); file != "" && !login.DirHasCACertificate(l.entry.Dir, l.token.CAHash) {
		return fmt.Errorf("%s holds %s of another mesh or program; choose another directory with --dir", l.entry.Dir, file)
	}
	return nil
}

// loginKey is the private key and the certificate request of an unfinished login, as stored in pendingKeyFile.
type loginKey struct {
	Key []byte `json:"key"` // the private key, PEM-encoded
	CSR []byte `json:"csr"` // the certificate signing request, PEM-encoded
}

// loadOrCreateKey returns the private key of an earlier login attempt, or creates and stores a new one.
func (l *loginCmd) loadOrCreateKey() (k loginKey, err error) {
	path := filepath.Join(l.entry.Dir, pendingKeyFile)
	if b, err := os.ReadFile(path); err == nil && json.Unmarshal(b, &k) == nil && len(k.Key) > 0 && len(k.CSR) > 0 {
		return k, nil
	}

	if k.CSR, k.Key, err = trust.NewCSR(l.token.ID); err != nil {
		return k, err
	}
	b, err := json.Marshal(k)
	if err == nil {
		err = os.MkdirAll(l.entry.Dir, 0o700)
	}
	if err == nil {
		err = durable.ReplacePrivate(path, b)
	}
	return k, err
}

// exchangeToken exchanges the token for a certificate, tries the certificate, and stores the credentials.
func (l *loginCmd) exchangeToken(ctx context.Context) (res loginResult, err error) {
	k, err := l.loadOrCreateKey()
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
	if res, err = l.fetchLoginDetails(ctx, id.ClientTLS(trust.ALPNH2), l.token.ID); err != nil {
		return res, fmt.Errorf("try the new certificate: %w; run the command again, with a host of this release", err)
	}

	// Write the certificate last, because it marks the directory as a login. Write the CA first, so that prepareLogin accepts
	// the directory in a second attempt.
	paths := l.entry.Files()
	err = durable.ReplacePrivate(paths[2], resp.CA)
	if err == nil {
		err = l.saveLogin(&res)
	}
	if err == nil {
		err = durable.ReplacePrivate(paths[1], k.Key)
	}
	if err == nil {
		err = durable.ReplacePrivate(paths[0], resp.Cert)
	}
	if err != nil {
		return res, fmt.Errorf("store credentials: %w; run the command again", err)
	}
	return res, os.Remove(filepath.Join(l.entry.Dir, pendingKeyFile))
}

// changeAddress gives an existing login a new address, and updates its list of hosts from there.
func (l *loginCmd) changeAddress(ctx context.Context) (res loginResult, err error) {
	id, err := login.AgentEndpoint{Addr: l.addr, Files: l.entry.Files()}.Identity()
	if err == nil {
		res, err = l.fetchLoginDetails(ctx, id.ClientTLS(trust.ALPNH2), id.Credentials().Host)
	}
	if err == nil {
		err = l.saveLogin(&res)
	}
	return res, err
}

// fetchLoginDetails connects with the credentials, and asks for the operator of the token, the mesh's name and its hosts.
func (l *loginCmd) fetchLoginDetails(ctx context.Context, identity *tls.Config, token string) (res loginResult, err error) {
	res = loginResult{Addr: "https://" + l.addr, Dir: l.entry.Dir}
	mesh := client.New(hidden.With(client.Config{}, wire.New(res.Addr, failover.New(failover.Config{Hosts: []failover.Host{{Addr: l.addr}}, TLS: identity}), res.Addr)))
	defer mesh.Close()

	if res.Operator, err = mesh.Operator(ctx, token); err != nil {
		return res, err
	}
	v, err := mesh.Version(ctx)
	if err != nil {
		return res, err
	}
	hosts, err := mesh.Hosts(ctx)
	res.Mesh, res.Hosts = v.Mesh, failover.SelectFailoverHosts(hosts, l.entry.Hosts)
	return res, err
}

// saveLogin records the login with its mesh and hosts, and sets res.Login to its name. It does nothing if only the
// credentials are wanted.
func (l *loginCmd) saveLogin(res *loginResult) error {
	if l.credentialsOnly {
		return nil
	}
	res.Login = cmp.Or(l.entry.Name, l.store.UnusedLoginName(res.Mesh))
	return login.Login{
		Name: res.Login, Mesh: res.Mesh, Operator: res.Name, Addr: l.addr, Last: l.addr,
		Hosts: res.Hosts, SSH: l.entry.SSH, Listed: time.Now().UTC().Truncate(time.Second), Dir: res.Dir,
	}.Save()
}
