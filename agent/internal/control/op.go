package control

import (
	"context"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Op is an operation together with the permission that it requires. It has fields instead of methods, which each importer would
// compile again for every operation.
type Op[Req, Resp any] struct {
	Permission rights.Permission
	// Call runs the operation on this host, if the caller has the permission.
	Call func(context.Context, *Control, rights.Caller, Req) (Resp, error)
	// Bind joins Call with the decoder of its request.
	Bind func(decode func(Input) (Req, error)) Bound

	run func(*Control, context.Context, *transaction, Req) (Resp, error)
}

// Bound is an operation in the form in which a server dispatches all of them alike. It only encodes the response.
type Bound struct {
	Permission rights.Permission
	Call       func(context.Context, *Control, rights.Caller, Input) (response any, _ error)
}

// Input is a request that is not yet decoded.
type Input struct {
	Param func(name string) string // returns a named part of the request's address
	Query url.Values
	Body  []byte
}

func newOp[Req, Resp any](p rights.Permission, run func(*Control, context.Context, *transaction, Req) (Resp, error)) Op[Req, Resp] {
	call := func(ctx context.Context, ctl *Control, caller rights.Caller, req Req) (resp Resp, _ error) {
		if err := ctl.authorize(caller, p, p.String(), req); err != nil {
			return resp, err
		}
		return run(ctl, ctx, ctl.begin(caller.At(p.TokenAccess())), req)
	}
	bind := func(decode func(Input) (Req, error)) Bound {
		return Bound{p, func(ctx context.Context, ctl *Control, caller rights.Caller, in Input) (any, error) {
			req, err := decode(in)
			if err != nil {
				return nil, err
			}
			return call(ctx, ctl, caller, req)
		}}
	}
	return Op[Req, Resp]{Permission: p, Call: call, Bind: bind, run: run}
}

// authorize checks a permission for the app, host or package that a request names. A request that names none does not pass a
// permission that depends on it. The verb names the operation in a denial.
func (ctl *Control) authorize(caller rights.Caller, p rights.Permission, verb string, req any) error {
	var target string
	switch req := req.(type) {
	case string:
		target = req
	case interface{ target() string }:
		target = req.target()
	}
	return ctl.guard.Check(caller, p, target, strings.TrimSpace(verb+" "+clip.Text(target)))
}

// None is the request or the response of an operation that has none.
type None struct{}

// Named is a request about the app, host or other object of that name. A request that has only a name is a string.
type Named[Body any] struct {
	Name string
	Body Body
}

func (n Named[Body]) target() string { return n.Name }

// AppCopies is a request about copy N of an app, or about the whole app if N is nil.
type AppCopies struct {
	App string
	N   *int
}

func (a AppCopies) target() string { return a.App }

// OnCopies is AppCopies with further parameters.
type OnCopies[Body any] struct {
	AppCopies
	Body Body
}
