package topology

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// Level is the highest mesh level that this release understands. A release that adds a
// command, or a field of a command or of the state, raises Level and lists the addition in
// ThisRelease.
const Level = 6

// AccessLevel is the level of secrets, bounded tokens, operators and key rotation.
const AccessLevel = 5

// Release describes the log entries that a release understands.
type Release struct {
	Level uint
	// Since maps "package.Type.Field" to the level that added the field. Other fields have
	// level 0.
	Since map[string]uint
}

// ThisRelease returns the running release.
func ThisRelease() Release {
	return Release{Level: Level, Since: map[string]uint{
		"intent.App.Volumes":           1,
		"topology.App.Homes":           1,
		"topology.Place.Rehomed":       1,
		"topology.Placement.Goal":      1,
		"topology.Command.MoveCopy":    1,
		"topology.Command.SetTransfer": 1,
		"topology.Command.RecordData":  1,
		"topology.image.Transfers":     1,
		"topology.App.Placed":          1,
		"topology.Host.MayStop":        1,
		"topology.SetDrain.MayStop":    1,

		"intent.App.After":              ServiceLevel,
		"intent.App.AfterTimeout":       ServiceLevel,
		"intent.Port.Service":           ServiceLevel,
		"intent.Port.Protocol":          ServiceLevel,
		"intent.Stop.Delay":             ServiceLevel,
		"topology.PutIntents.Refers":    ServiceLevel,
		"topology.Command.ServiceRange": ServiceLevel,
		"topology.image.Services":       ServiceLevel,
		"topology.image.ServiceRange":   ServiceLevel,

		"topology.PutToken.Terms":   AccessLevel,
		"topology.PutToken.Ended":   AccessLevel,
		"topology.EnrolHost.Token":  AccessLevel,
		"topology.Command.UseToken": AccessLevel,
		"topology.Applied.By":       AccessLevel,
		"topology.Thaw.User":        AccessLevel,

		"intent.Port.Scrape": 3,

		"topology.PutIntents.Literal": 4,
		"topology.PutIntents.Labels":  4,
		"topology.PutIntents.Cron":    4,

		"intent.Check.Scheme":  4,
		"intent.Check.Headers": 4,
		"intent.Check.Status":  4,
		"intent.Run.Timeout":   4,

		"intent.App.TTLAfterFinished":  4,
		"topology.DeleteApp.DecidedAt": 4,

		"intent.Run.Umask":      4,
		"intent.Run.OpenFiles":  4,
		"intent.Run.RuntimeDir": 4,

		"intent.Restart.Never":       4,
		"topology.PutIntents.Bodies": 4,

		"topology.Command.RotateGossip": AccessLevel,
		"topology.Trust.Rotation":       AccessLevel,
		"intent.App.Secrets":            AccessLevel,
		"topology.Command.PutSecret":    AccessLevel,
		"topology.Command.DeleteSecret": AccessLevel,
		"topology.Command.ShareSecrets": AccessLevel,
		"topology.Rollback.As":          AccessLevel,
		"topology.Restore.Secrets":      AccessLevel,
		"topology.Placement.Reload":     AccessLevel,
		"topology.Host.Secrets":         AccessLevel,
		"topology.Host.HadSecretKey":    AccessLevel,
		"topology.Revocation.Secrets":   AccessLevel,
		"topology.Trust.SecretKeys":     AccessLevel,
		"topology.image.Secrets":        AccessLevel,

		"intent.Run.Image":           ImageLevel,
		"intent.Run.Args":            ImageLevel,
		"intent.Run.Capabilities":    ImageLevel,
		"intent.Run.Devices":         ImageLevel,
		"intent.Run.Privileged":      ImageLevel,
		"intent.Run.PID":             ImageLevel,
		"intent.Run.NoExpose":        ImageLevel,
		"intent.Run.Layers":          ImageLevel,
		"topology.Command.ImageRoot": ImageLevel,
		"topology.Command.NameImage": ImageLevel,
		"topology.image.Images":      ImageLevel,
	}}
}

// featureNames maps fields that need a level to the names that users know.
var featureNames = map[string]string{
	"intent.App.Volumes":        "a volume of an app",
	"topology.Command.MoveCopy": "to move a copy",
	"topology.SetDrain.MayStop": "a drain that stops copies",

	"intent.App.After":              "after",
	"intent.Port.Service":           "the service number of a port",
	"intent.Port.Protocol":          "the protocol of a port",
	"intent.Stop.Delay":             "stop.delay",
	"topology.PutIntents.Refers":    "a reference to another app",
	"topology.Command.ServiceRange": "service_range",

	"topology.PutToken.Terms": "a token with bounds or for an operator",

	"intent.Port.Scrape": "scrape on a port",

	"topology.PutIntents.Literal": "a literal ${",
	"topology.PutIntents.Labels":  "labels['NAME']",
	"topology.PutIntents.Cron":    "this form of a schedule",

	"intent.Check.Scheme":  "the scheme of a check",
	"intent.Check.Headers": "a header of a check",
	"intent.Check.Status":  "the status of a check",
	"intent.Run.Timeout":   "run.timeout",

	"intent.App.TTLAfterFinished": "ttl_after_finished",

	"intent.Run.Umask":      "run.umask",
	"intent.Run.OpenFiles":  "run.open_files",
	"intent.Run.RuntimeDir": "run.runtime_dir",

	"intent.Restart.Never":       "restart.limit = 0",
	"topology.PutIntents.Bodies": "the body of a webhook",

	"topology.Command.RotateGossip": "to rotate the gossip key",
	"intent.App.Secrets":            "a secret",
	"topology.Command.PutSecret":    "a secret",
	"topology.Command.DeleteSecret": "a secret",
	"topology.Restore.Secrets":      "a secret",

	"intent.Run.Image":           "an image",
	"topology.Command.NameImage": "an image",
	"topology.Command.ImageRoot": "image_root",
}

// AboveLevelError says that nothing was proposed, because some voter may not
// understand it.
type AboveLevelError struct {
	What        string // the field
	Needs, Have uint   // levels
}

func (e *AboveLevelError) Error() string {
	if plain, ok := featureNames[e.What]; ok {
		return fmt.Sprintf("%s needs a later release than some voters of this mesh run (level %d, there is %d): upgrade the agents of all voters first (ganglion peers lists them)", plain, e.Needs, e.Have)
	}
	return fmt.Sprintf("%s needs level %d of the mesh, and there is %d: upgrade the agents of all voters first (ganglion peers lists them)", e.What, e.Needs, e.Have)
}

// Fits rejects a command that voters of the given level may not understand. Unset fields are
// ignored.
func (r Release) Fits(c Command, level uint) error {
	if c.SetLevel != nil && c.SetLevel.Level > r.Level {
		return &AboveLevelError{What: "raising the level", Needs: c.SetLevel.Level, Have: r.Level}
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(r.Since)), func(since uint) bool { return since > level }) {
		return nil
	}
	return r.fits(reflect.ValueOf(c), level)
}

func (r Release) fits(v reflect.Value, level uint) error {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return r.fits(v.Elem(), level)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if err := r.fits(v.Index(i), level); err != nil {
				return err
			}
		}
	case reflect.Map:
		for it := v.MapRange(); it.Next(); {
			if err := r.fits(it.Value(), level); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			name := v.Type().String() + "." + v.Type().Field(i).Name
			if since := r.Since[name]; since > level && !v.Field(i).IsZero() {
				return &AboveLevelError{What: name, Needs: since, Have: level}
			}
			if err := r.fits(v.Field(i), level); err != nil {
				return err
			}
		}
	}
	return nil
}

// SetLevel raises the level of the mesh: every voter understands it.
type SetLevel struct {
	Level uint `json:"level"`
}

// Level is the level of the mesh. It only rises.
func (s *State) Level() uint { return s.level }
