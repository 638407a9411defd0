package api

import (
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Code classifies an error by what the caller can do about it.
type Code string

// The codes of errors.
const (
	CodeInvalid  Code = "invalid"   // the request is invalid; sending it again fails again
	CodeNotYet   Code = "not_yet"   // the request is valid, but this release does not implement it yet
	CodeRejected Code = "rejected"  // well-formed, but the state does not allow it
	CodeNotFound Code = "not_found" // no such app, copy or host
	CodeNoLeader Code = "no_leader" // nothing was changed; try again later
	CodeUnknown  Code = "unknown"   // the change may or may not have happened; check the state before retrying
	CodeNoMesh   Code = "no_mesh"   // this agent has no mesh yet
	CodeRemoved  Code = "removed"   // the caller's host was removed from the mesh
	CodeDenied   Code = "denied"    // the credential does not allow it
	CodeInternal Code = "internal"
)

// Error is an error that crosses the API.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
	// Missing is "app" or "host" if the request named one that does not exist. Clients use it to add a hint on how to list
	// them. It is empty if Message already has such a hint.
	Missing string `json:"missing,omitempty"`
	// Parted is set if a change was rejected because it would cut an app off from existing files. It lists the affected
	// volumes. To apply the change anyway, repeat the request with part_volumes.
	Parted []topology.PartedVolume `json:"parted,omitempty"`
	// Risks is set if a change was rejected for risks. To make it anyway, repeat the request with their kinds in accept.
	Risks []Risk `json:"risks,omitempty"`
	// Quorum is set with CodeNoLeader if too many voters are lost for an election.
	Quorum *Quorum `json:"quorum,omitempty"`
	// NeedsRoot is set with CodeDenied if no operator token allows the request, but root on a host may make it.
	NeedsRoot bool `json:"needs_root,omitempty"`
	// DialFailed is set if a join failed, and the host could not open a TCP connection to one of the seeds.
	DialFailed bool `json:"dial_failed,omitempty"`
}

func (e *Error) Error() string { return e.Message }

// Errorf makes an Error.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// CodeOf returns the code of err, CodeInternal if it carries none.
func CodeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return CodeInternal
}

// Invalid gives err the code CodeInvalid. It returns nil for nil.
func Invalid(err error) error {
	if err == nil {
		return nil
	}
	return invalidError{err}
}

type invalidError struct{ error }

func (e invalidError) Unwrap() []error { return []error{Errorf(CodeInvalid, "%s", e.error), e.error} }

// Invalidf formats an error like fmt.Errorf, and gives it the code CodeInvalid.
func Invalidf(format string, args ...any) error { return Invalid(fmt.Errorf(format, args...)) }
