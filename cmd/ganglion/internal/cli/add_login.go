package cli

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// ensureLogin makes sure that this machine has a working login for the mesh, and that the login knows the ssh destinations
// of the hosts. If needed, it creates an operator token through admin and logs in with it.
func (a *addCmd) ensureLogin(ctx context.Context, admin *client.Client, hosts []login.SSHHost) error {
	if a.login == nil && a.Mesh != nil { // the mesh is reached by a socket or an explicit address, so no login is needed
		return nil
	}
	name := a.MeshName
	if a.login != nil {
		if _, err := a.Mesh.Version(ctx); !isCode(err, api.CodeDenied) && !isCode(err, api.CodeInvalid) {
			return a.login.LearnSSH(hosts)
		}
		name = a.login.Name
	}

	a.Progress("logging in")
	addr, err := reachableMeshAddr(ctx, admin, hosts)
	if err != nil {
		return err
	}
	l := &loginCmd{addr: addr, store: login.Open(a.cli.getenv)}

	operator := strings.ToLower(a.cli.getenv("USER"))
	if syntax.CheckName(operator) != nil {
		operator = ""
	}
	token, err := admin.CreateToken(ctx, api.TokenRequest{Role: trust.RoleOperator, Can: topology.CanWrite, Name: operator})
	if err != nil {
		return err
	}

	var res loginResult
	if err = l.prepareLogin(token.Token, name, "", login.Dir(a.cli.getenv)); err == nil {
		res, err = l.exchangeToken(ctx)
	}
	if err != nil {
		_, _ = admin.RevokeToken(ctx, token.ID) // best effort: nobody else has seen the token, so a leftover is harmless
		return err
	}

	// A local agent would normally receive this machine's commands, but it is not part of the new mesh. Make the new login
	// the default, so that commands go to that mesh.
	if err = l.entry.LearnSSH(hosts); err == nil && name == "" && login.HasLocalAgent() {
		err = l.store.SetDefault(res.Login)
	}
	a.Progress("")
	printLogin(a.cli, res)
	return err
}

// reachableMeshAddr returns an address at which this machine can connect to the mesh port of one of the hosts.
func reachableMeshAddr(ctx context.Context, admin *client.Client, hosts []login.SSHHost) (string, error) {
	listed, err := admin.Hosts(ctx)
	if err != nil {
		return "", err
	}

	var addrs []string
	for _, h := range hosts[:min(len(hosts), 3)] {
		addrs = append(addrs, h.Addr)
		if i := slices.IndexFunc(listed, func(l api.Host) bool { return l.Name == h.Name }); i >= 0 {
			addrs = append(addrs, listed[i].MeshAddr)
		}
	}
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" })

	for _, addr := range addrs {
		if conn, err := (&net.Dialer{Timeout: 3 * time.Second}).DialContext(ctx, "tcp", addr); err == nil {
			return addr, conn.Close()
		}
	}
	return "", fmt.Errorf("it reaches none of %s; open that TCP port to it and run the command again, or give each command --ssh %s",
		strings.Join(addrs, ", "), hosts[0].Destination)
}
