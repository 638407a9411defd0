package client

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

// readMeshForProject reads the apps, secrets and capabilities of the mesh, for the conversion of a project.
func (c *Client) readMeshForProject(ctx context.Context) (*load.DeployedState, error) {
	sets, err := get[api.Sets](ctx, c, "/v1/sets", queryOf("able", "true", "deployed", "true"))
	if err == nil && sets.Deployed == nil {
		sets.Deployed, err = c.readDeclaredAndSecrets(ctx)
	}
	if err != nil {
		return nil, err
	}

	mesh := &load.DeployedState{NoNetworks: !sets.OwnNetworks, SecretSets: sets.Deployed.SecretSets, Partial: sets.Partial}
	mesh.Dev, mesh.BelowWriter = sets.Dev, sets.Level < state.WriterLevel
	setOf := map[string]string{}
	for _, a := range sets.Apps {
		setOf[a.App] = a.Set
	}
	for _, app := range sets.Deployed.Apps {
		set, known := setOf[app.Spec.Name]
		if !known { // the app was declared between two reads, so start over
			return c.readMeshForProject(ctx)
		}
		mesh.AddApp(set, app.Spec)
	}
	return mesh, nil
}

// readDeclaredAndSecrets reads the specs and the secrets of api.Deployed from a leader of release 0.6, which does not send them.
func (c *Client) readDeclaredAndSecrets(ctx context.Context) (*api.Deployed, error) {
	in, err := c.Declared(ctx, Selection{})
	if err != nil {
		return nil, err
	}
	deployed := &api.Deployed{SecretSets: map[string]string{}}
	for _, spec := range in.Apps {
		deployed.Apps = append(deployed.Apps, api.DeployedApp{Spec: spec})
	}
	secrets, err := c.Secrets(ctx)
	for _, x := range secrets {
		deployed.SecretSets[x.Name] = x.OfSet
	}
	return deployed, err
}

// readDeployed returns the apps of the mesh, and its images if the deployment has any. It asks once between two commits.
func (dep *Deployment) readDeployed(ctx context.Context) (api.Sets, error) {
	if dep.deployed == nil {
		needsImages := hasImages(dep.decl.Intents) && !dep.images.online
		sets, err := get[api.Sets](ctx, dep.client, "/v1/sets", queryOf("deployed", "true", "images", flagText(needsImages)))
		if err != nil {
			return sets, err
		}
		dep.deployed = &sets
	}
	return *dep.deployed, nil
}

// existingApps describes the apps that the mesh already has.
type existingApps struct {
	specs        map[string]intent.App
	stopped      map[string]bool
	worked       map[string]bool // whether a rollout has succeeded; empty if the leader runs release 0.6
	awaitingData []string        // apps that are still stopped because an import of volume data was interrupted
}

func (dep *Deployment) existingApps(ctx context.Context) (existingApps, error) {
	mesh := existingApps{specs: map[string]intent.App{}, stopped: map[string]bool{}, worked: map[string]bool{}}
	sets, err := dep.readDeployed(ctx)
	if err != nil {
		return mesh, err
	}
	if sets.Deployed == nil {
		err = dep.client.readDeclaredAndStatus(ctx, &mesh)
		return mesh, err
	}

	for _, app := range sets.Deployed.Apps {
		name := app.Spec.Name
		mesh.specs[name], mesh.stopped[name], mesh.worked[name] = app.Spec, app.Stopped, app.Worked
		if app.AwaitsData {
			mesh.awaitingData = append(mesh.awaitingData, name)
		}
	}
	return mesh, nil
}

// readDeclaredAndStatus fills in the existing apps from a leader of release 0.6.
func (c *Client) readDeclaredAndStatus(ctx context.Context, mesh *existingApps) error {
	declared, err := c.Declared(ctx, Selection{})
	if err != nil {
		return err
	}
	for _, a := range declared.Apps {
		mesh.specs[a.Name] = a
	}
	list, err := c.Apps(ctx)
	for _, st := range list {
		mesh.stopped[st.App] = st.State == topology.AppStopped
		if st.AwaitsData {
			mesh.awaitingData = append(mesh.awaitingData, st.App)
		}
	}
	return err
}
