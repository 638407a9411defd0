package load

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// ResolveNames gives declarations the names that they have in the mesh; see naming.Scope. It asks for the mesh only if the
// scope has a project, or a reference names one.
func (l Loader) ResolveNames(ctx context.Context, in intent.Intents, scope naming.Scope) (intent.Intents, error) {
	if _, qualified := naming.FirstQualified(in); !qualified && scope.Project == "" {
		return in, nil
	}

	if l.Mesh != nil {
		mesh, err := l.Mesh(ctx)
		if err != nil {
			return in, err
		}
		if mesh != nil {
			scope.SecretOwners, scope.Complete = mesh.SecretSets, !slices.Contains(mesh.Partial, scope.Project)
			for _, a := range mesh.Apps {
				scope.Apps = append(scope.Apps, naming.DeployedApp{Project: a.Set, Spec: a.Spec})
			}
		}
	}
	in, err := scope.Resolve(in)
	return in, api.Invalid(err)
}
