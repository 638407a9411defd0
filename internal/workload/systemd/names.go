//go:build linux

package systemd

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	unitPrefix        = "ganglion-"
	checkPrefix       = "ganglion.check-" // no app's name has a dot, so such a unit is never taken for a copy
	hookPrefix        = "ganglion.hook-"
	collectorPrefix   = "ganglion.collector-"
	pauseHelperPrefix = "ganglion.guard-"
	userPrefix        = "ganglion.user-"
	copySlice         = "ganglion.slice"
	unitSuffix        = ".service"
	tagLen            = 8
	nonceLen          = 8
)

// unitName returns a new name of the form ganglion-<app>-<n>-<version8>-<hash><random>.service. The hash of the data_dir
// path keeps agents from adopting each other's copies. The random part gives every start a unit of its own.
func (d *Driver) unitName(spec workload.Spec) string {
	version := versionForUnitName(spec.Version)
	return unitPrefix + spec.ID.App + "-" + strconv.Itoa(spec.ID.N) + "-" + version + "-" + d.tag + nonce() + unitSuffix
}

// versionForUnitName returns the version's first 8 characters, or "0" if they cannot be
// part of a unit's name. Versions are normally hex.
func versionForUnitName(v string) string {
	if len(v) > 8 {
		v = v[:8]
	}
	for _, c := range []byte(v) {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') {
			return "0"
		}
	}
	if v == "" {
		return "0"
	}
	return v
}

// parseUnitName returns the copy that a unit runs, if the unit's name contains the given data_dir hash.
func parseUnitName(unit, dataDirHash string) (id workload.CopyID, ok bool) {
	name, ok1 := strings.CutPrefix(unit, unitPrefix)
	name, ok2 := strings.CutSuffix(name, unitSuffix)
	parts := strings.Split(name, "-")
	if !ok1 || !ok2 || len(parts) < 4 {
		return id, false
	}

	end := len(parts) - 3 // where the app's name ends; it may have dashes itself
	n, err := strconv.Atoi(parts[end])
	id = workload.CopyID{App: strings.Join(parts[:end], "-"), N: n}
	incarnation := parts[end+2]
	if err != nil || !id.Valid() || len(incarnation) != tagLen+nonceLen || !strings.HasPrefix(incarnation, dataDirHash) {
		return workload.CopyID{}, false
	}
	return id, true
}

// copyOfUnit returns the copy that a unit runs, if the unit was started from this data directory, under its current path
// or an earlier one.
func (d *Driver) copyOfUnit(unit string) (id workload.CopyID, ok bool) {
	for _, tag := range append([]string{d.tag}, d.dirs.oldDataDirHashes...) {
		if id, ok = parseUnitName(unit, tag); ok {
			return id, true
		}
	}
	return workload.CopyID{}, false
}

// dataDirHashOfUnit returns the data_dir hash (see hashDataDirPath) in the name of a copy's unit, or "" if the unit is not a copy's.
func dataDirHashOfUnit(unit string) string {
	i := strings.LastIndexByte(unit, '-') + 1
	if len(unit) < i+tagLen {
		return ""
	}
	tag := unit[i : i+tagLen]
	if _, ok := parseUnitName(unit, tag); !ok {
		return ""
	}
	return tag
}

// hashDataDirPath returns a short hash of a data directory's path, which identifies the directory in unit names.
func hashDataDirPath(dir string) string {
	sum := sha256.Sum256([]byte(dir))
	return hex.EncodeToString(sum[:tagLen/2])
}

func nonce() string {
	var b [nonceLen / 2]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// unitDescription returns the Description= of a copy's unit. It has enough to adopt the unit if its record is lost.
func unitDescription(spec workload.Spec, startNumber int) string {
	return fmt.Sprintf("ganglion copy %s version %s generation %d start %d", spec.ID, spec.Version, spec.Generation, startNumber)
}

// parseUnitDescription is the inverse of unitDescription.
func parseUnitDescription(s string) (spec workload.Spec, startNumber int, ok bool) {
	var id string
	_, err := fmt.Sscanf(s, "ganglion copy %s version %s generation %d start %d", &id, &spec.Version, &spec.Generation, &startNumber)
	if err != nil {
		return workload.Spec{}, 0, false
	}
	spec.ID, err = workload.ParseCopyID(id)
	return spec, startNumber, err == nil
}

// objectPath returns a unit's path on the bus. Bytes other than letters and digits
// become _XX.
func objectPath(unit string) string {
	var b strings.Builder
	b.WriteString("/org/freedesktop/systemd1/unit/")
	for i, c := range []byte(unit) {
		if (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9' && i > 0) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "_%02x", c)
		}
	}
	return b.String()
}
