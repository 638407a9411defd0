package intent

import (
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// unresolvedImage reports whether "ganglion apply" still has to build the image, or to look up its digest and layers. The
// mesh never receives such an app.
func (r Run) unresolvedImage() bool {
	return r.Build != nil || r.Image != "" && (r.Digest == "" || len(r.Layers) == 0)
}

// checkImage validates the fields that only an app with an image has.
func (r Run) checkImage(f field, ports map[string]Port) {
	if r.Image == "" {
		v, set := reflect.ValueOf(&r).Elem(), []string{}
		for _, field := range fields.Of(v.Type()) {
			if field.Image && field.IsSet(v) {
				set = append(set, field.Key)
			}
		}
		for _, name := range slices.Sorted(slices.Values(set)) {
			f.at(name).fail("run.%s is for an app with run.image", name)
		}
		return
	}

	r.checkImageSource(f)
	if r.Pull != "" {
		f.at("pull").checkOneOf(r.Pull, PullAlways, PullMissing, PullNever)
	}

	if len(r.Args) > MaxArgv {
		f.at("args").fail("%d words; at most %d are allowed", len(r.Args), MaxArgv)
		return
	}
	for i, word := range r.Args {
		f.at("args").item(i).checkTemplate(word, ports)
	}

	if name, group, both := strings.Cut(r.User, ":"); r.User != "" && (!userForm().MatchString(name) || both && !userForm().MatchString(group)) {
		f.at("user").fail("%s is not USER or USER:GROUP, by name or number", syntax.Quote(r.User))
	}
	if f.at("dir").checkText(r.Dir, syntax.MaxText); r.Dir != "" && !path.IsAbs(r.Dir) {
		f.at("dir").fail("%s is not an absolute path in the image", syntax.Quote(r.Dir))
	}

	if r.RuntimeDir != "" {
		f.at("runtime_dir").fail("a copy of an image has a /run of its own; remove runtime_dir, and let other apps use a port")
	}
	if r.PID != "" {
		f.at("pid").checkOneOf(r.PID, PIDOwn, PIDHost)
	}
	r.checkPrivileges(f)
}

func (r Run) checkImageSource(f field) {
	image := f.at("image")
	image.checkText(r.Image, syntax.MaxText)
	switch {
	case r.Artifact != "":
		image.fail("an app runs an image or a package; keep one of image and artifact")
	case strings.HasPrefix(r.Image, "sha256:"):
		if !syntax.DigestForm().MatchString(r.Image) {
			image.fail("%s is not sha256: and 64 hex digits", syntax.Quote(r.Image))
		}
	case !syntax.IsImagePath(r.Image) && !syntax.IsImageName(r.Image):
		image.fail("%s is not an image; write a name in lower case such as postgres:17, a path such as ./app.tar, or sha256:…", syntax.Quote(r.Image))
	}

	if r.Digest != "" && !syntax.DigestForm().MatchString(r.Digest) {
		f.at("digest").fail("%s is not sha256: and 64 hex digits", syntax.Quote(r.Digest))
	}
	if !syntax.ValidLayers(r.Layers) {
		f.at("layers").fail("it is not a list of digests for each architecture; leave it out, apply sets it")
	}
}

func (r Run) checkPrivileges(f field) {
	f.at("capabilities").checkCapabilities(r.Capabilities)
	r.checkRestrictions(f)
	if len(r.Devices) > maxDevices {
		f.at("devices").fail("%d devices; at most %d are allowed", len(r.Devices), maxDevices)
		return
	}
	for i, device := range r.Devices {
		at := f.at("devices").item(i)
		at.checkText(device, syntax.MaxText)
		if from, to := syntax.SplitDevice(device); !isDevicePath(from) || !isDevicePath(to) {
			at.fail("%s is not a device; write /dev/net/tun, or HOST:COPY as in /dev/ttyUSB1:/dev/ttyUSB0", syntax.Quote(device))
		}
	}
}

func isDevicePath(p string) bool { return strings.HasPrefix(p, "/dev/") && path.Clean(p) == p }
