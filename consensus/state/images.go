package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// MaxNamedImages is how many images a mesh keeps by name.
const MaxNamedImages = 256

// ImagePolicyAndCatalog holds the mesh's policy on container images, and the images that were pushed under a name.
type ImagePolicyAndCatalog struct {
	RootOff bool         `json:"root_off,omitempty"` // no copy of an image gets the rights of root
	Named   []NamedImage `json:"named,omitempty"`    // pushed images, sorted by name
}

// NamedImage is a pushed image that the voters keep, whether or not an app runs it. As a command, it points the name at
// Digest, or removes the name if Digest is empty.
type NamedImage struct {
	Name   string              `json:"name"`
	Digest string              `json:"digest,omitempty"`
	Layers map[string][]string `json:"layers,omitempty"` // digests of the image's layers, in the format of intent.Run.Layers
	// Owner holds the rights of the operator who pushed the image, if those rights cover only some apps. The name then
	// resolves to this image only in those apps, because other apps may use the same name for an image in a registry.
	Owner topology.Rights `json:"owner,omitzero"`
}

// SetRunAsRootPolicy is the command that allows or forbids running containers with root privileges.
type SetRunAsRootPolicy struct {
	Off bool `json:"off,omitempty"`
}

// ImagesOf returns the policy on images and the named images.
func ImagesOf(s *State) ImagePolicyAndCatalog { return s.images }

// RunAsRootSetting returns the setting image_root as users write it.
func (im ImagePolicyAndCatalog) RunAsRootSetting() string {
	if im.RootOff {
		return "off"
	}
	return "on"
}

// ParseImageRoot reads the value of the setting image_root.
func ParseImageRoot(value string) (SetRunAsRootPolicy, error) {
	if value != "on" && value != "off" {
		return SetRunAsRootPolicy{}, fmt.Errorf("set image_root: %.40q is neither on nor off", value)
	}
	return SetRunAsRootPolicy{Off: value == "off"}, nil
}

// Packages returns the packages that the image consists of.
func (n NamedImage) Packages() []Package {
	return append([]Package{{Artifact: n.Digest, Kind: PackageImage}}, layerPackages(n.Layers)...)
}

func (n NamedImage) isValid() bool {
	return syntax.IsImageName(n.Name) && isDigest(n.Digest) && len(n.Layers) > 0 && syntax.ValidLayers(n.Layers)
}

// validateNamedImages verifies the named images of a snapshot.
func (im ImagePolicyAndCatalog) validateNamedImages() error {
	for i, n := range im.Named {
		if !n.isValid() || i > 0 && n.Name <= im.Named[i-1].Name {
			return fmt.Errorf("image %.80q is invalid or out of order", n.Name)
		}
	}
	return nil
}

func layerPackages(layers map[string][]string) (list []Package) {
	for _, digest := range spec.ImageLayers(layers) {
		list = append(list, Package{Artifact: digest, Kind: PackageLayer})
	}
	return list
}

// Forbidden returns why the image_root setting forbids the given run block, or "" if it is allowed.
func (im ImagePolicyAndCatalog) Forbidden(run intent.Run) string {
	switch field := spec.RootField(run); {
	case !im.RootOff || field == "":
		return ""
	case field == "run.user":
		return "its image would run as root, and this mesh has image_root=off; set run.user to another user of the image, or to a number"
	default:
		return field + " gives rights of root, and this mesh has image_root=off; remove the field"
	}
}

// checkRunPolicies rejects an app version that lacks a required signature, or that runs a container as root where this is
// forbidden. The operation string is the prefix of the error message.
func checkRunPolicies(s *State, operation string, spec intent.App) *topology.Rejected {
	why := s.images.Forbidden(spec.Run)
	for _, r := range s.keyring.refuseUnsigned(spec) {
		why = cmp.Or(why, r.Reason)
	}
	if why != "" {
		return reject(topology.RejectConflict, "%s: %s; nothing was changed", operation, why)
	}
	return nil
}

// checkRestorable rejects restoring an app whose container needs root privileges, if the mesh has image_root=off.
func (im ImagePolicyAndCatalog) checkRestorable(app string, run intent.Run) *topology.Rejected {
	if why := im.Forbidden(run); why != "" {
		return reject(topology.RejectConflict, "restore app %s: %s; or run ganglion mesh set image_root=on; nothing was changed", app, why)
	}
	return nil
}

// setRunAsRootPolicy changes the setting image_root. It rejects "off" while the declared, stable or placed version of any app
// needs root, because hosts would refuse the next start of such a copy.
func (ed *settingsEditor) setRunAsRootPolicy(c SetRunAsRootPolicy) *topology.Rejected {
	before, next := ed.state.images, ImagePolicyAndCatalog{RootOff: c.Off, Named: ed.state.images.Named}
	if before.RootOff == c.Off {
		return nil
	}

	var apps []string
	for _, a := range ed.state.Apps() {
		versions := []string{a.Version, a.Stable, a.Job.Unblocked}
		for p := range entriesOfAppOrHost(ed.state.copies, a.Spec.Name) {
			versions = append(versions, p.Version)
		}
		if slices.ContainsFunc(versions, func(v string) bool { return next.Forbidden(a.Versions[v].Run) != "" }) {
			apps = append(apps, a.Spec.Name)
		}
	}
	if len(apps) > 0 {
		return reject(topology.RejectConflict, "set image_root=off: these apps run an image with rights of root: %s; change or delete them first", strings.Join(apps, ", "))
	}

	ed.tx.queueSettingChangeEvent(SettingImageRoot, before.RunAsRootSetting(), next.RunAsRootSetting())
	ed.state.images, ed.tx.changed = next, true
	ed.tx.markAllHostsChanged() // assignments include the setting
	return nil
}

func (ed *settingsEditor) nameImage(c NamedImage) *topology.Rejected {
	named := slices.Clone(ed.state.images.Named)
	i, found := slices.BinarySearchFunc(named, c.Name, func(n NamedImage, name string) int { return strings.Compare(n.Name, name) })
	oldDigest := ""
	if found {
		oldDigest = named[i].Digest
	}

	switch {
	case c.Digest == "" && !found:
		return reject(topology.RejectUnknown, "remove image %q: no image was pushed under that name (ganglion image list)", c.Name)
	case c.Digest != "" && !c.isValid():
		return reject(topology.RejectInvalid, "push image %.80q: its name, its digest or its list of layers is not valid", c.Name)
	case c.Digest == oldDigest && c.Owner.String() == named[i].Owner.String():
		return nil
	case c.Digest == "":
		if named = slices.Delete(named, i, i+1); len(named) == 0 {
			named = nil // an empty list would be stored despite omitzero, but read back as nil
		}
	case found:
		named[i] = c
	case len(named) >= MaxNamedImages:
		return reject(topology.RejectLimit, "push image %q: the mesh keeps %d images by name; remove one with ganglion image remove", c.Name, MaxNamedImages)
	default:
		named = slices.Insert(named, i, c)
	}

	ed.tx.queueSettingChangeEvent(SettingImage, c.Name+" "+cmp.Or(oldDigest, "none"), c.Name+" "+cmp.Or(c.Digest, "none"))
	ed.state.images.Named, ed.tx.changed = named, true
	return nil
}
