package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A restore that is too large for one log entry is committed in parts. The state only stores the parts, and the last command
// applies them all. So the restore stays all or nothing, and other commands, such as the renewal of leases, commit between
// the parts.

const (
	// restorePartBytes is the encoded size at which a part ends. A part exceeds it only by holding one large element.
	restorePartBytes = 2 << 20
	// restorePartLifeMS is how long the state keeps the parts of a restore that does not go on, because its leader was lost.
	restorePartLifeMS = 60 * 60 * 1000
)

// RestorePart identifies one log entry of a restore that takes several.
type RestorePart struct {
	ID string `json:"id"`           // the same for all entries of the restore
	N  int    `json:"n"`            // the number of entries before this one
	At int64  `json:"at,omitempty"` // set by Apply: when the part was proposed, in Unix milliseconds
}

// stagedRestore holds the parts of a restore whose last command has not been applied yet.
type stagedRestore []Restore

// RestoreCommands returns the commands that carry out r, in order. Only the last one changes the mesh. id must be unique.
//
// A mesh below WriterLevel gets a single command if r fits, because parts would need the upgrade of all voters.
func (s *State) RestoreCommands(r Restore, id string) []Command {
	r.Part = RestorePart{}
	parts, last := r.split(restorePartBytes)
	fitsOneEntry := len(parts) < MaxRestore/restorePartBytes/2 && len(r.Placements) <= maxCommandElements
	if len(parts) <= 1 || s.level < WriterLevel && fitsOneEntry {
		return []Command{{Restore: &r}}
	}

	var commands []Command
	for n, part := range parts {
		part.Part = RestorePart{ID: id, N: n}
		commands = append(commands, Command{StageRestore: &part})
	}
	last.Part = RestorePart{ID: id, N: len(parts)}
	return append(commands, Command{Restore: &last})
}

// split moves the lists of r that grow with the mesh into parts of about partBytes. joinedWith is its inverse.
func (r Restore) split(partBytes int) (parts []Restore, rest Restore) {
	free := 0
	partFor := func(element any) *Restore {
		data, _ := commandCodec.enc.Marshal(element) // the proposal of the part reports an error
		if free -= len(data); free < 0 {
			parts, free = append(parts, Restore{}), partBytes-len(data)
		}
		return &parts[len(parts)-1]
	}

	moveToParts(&r, partFor, func(r *Restore) *[]App { return &r.Apps })
	moveToParts(&r, partFor, func(r *Restore) *[]Placement { return &r.Placements })
	moveToParts(&r, partFor, func(r *Restore) *[]Reflex { return &r.Reflexes })
	moveToParts(&r, partFor, func(r *Restore) *[]Sense { return &r.Senses })
	moveToParts(&r, partFor, func(r *Restore) *[]Stage { return &r.Stages })
	moveToParts(&r, partFor, func(r *Restore) *[]Secret { return &r.Secrets })
	moveToParts(&r, partFor, func(r *Restore) *[]HostBlock { return &r.HostBlocks })
	moveToParts(&r, partFor, func(r *Restore) *[]Project { return &r.Projects })
	for _, key := range slices.Sorted(maps.Keys(r.Differs)) {
		part := partFor(Differs{key: r.Differs[key]})
		if part.Differs == nil {
			part.Differs = Differs{}
		}
		part.Differs[key] = r.Differs[key]
	}
	r.Differs = nil
	return parts, r
}

func moveToParts[T any](from *Restore, partFor func(any) *Restore, list func(*Restore) *[]T) {
	for _, element := range *list(from) {
		to := list(partFor(element))
		*to = append(*to, element)
	}
	*list(from) = nil
}

// joinedWith returns the whole restore whose last command is r.
func (r Restore) joinedWith(parts []Restore) Restore {
	whole := r
	whole.Apps, whole.Placements, whole.Reflexes, whole.Senses, whole.Stages, whole.Secrets, whole.HostBlocks = nil, nil, nil, nil, nil, nil, nil
	whole.Projects, whole.Differs = nil, Differs{}
	for _, p := range append(slices.Clip(parts), r) {
		whole.Apps, whole.Placements = append(whole.Apps, p.Apps...), append(whole.Placements, p.Placements...)
		whole.Reflexes, whole.Senses = append(whole.Reflexes, p.Reflexes...), append(whole.Senses, p.Senses...)
		whole.Stages, whole.Secrets = append(whole.Stages, p.Stages...), append(whole.Secrets, p.Secrets...)
		whole.HostBlocks, whole.Projects = append(whole.HostBlocks, p.HostBlocks...), append(whole.Projects, p.Projects...)
		maps.Copy(whole.Differs, p.Differs)
	}
	return whole
}

// partsBefore returns the stored parts that precede next. It rejects next unless the state has exactly these.
func (s stagedRestore) partsBefore(next RestorePart) ([]Restore, *topology.Rejected) {
	if next.N == 0 {
		return nil, nil
	}
	if next.N != len(s) || next.ID != s[0].Part.ID {
		return nil, reject(topology.RejectConflict, "restore: another restore has begun meanwhile, or this one has paused for an hour; nothing was changed; try again")
	}
	return s, nil
}

// stageRestorePart stores a part of a restore. A first part replaces those of an unfinished restore. The revision stays the
// same, because nothing reads the parts.
func (t *txn) stageRestorePart(part Restore) *topology.Rejected {
	before, r := t.state.stagedRestore.partsBefore(part.Part)
	if r == nil {
		part.Part.At = t.proposedAtMS
		t.state.stagedRestore = append(slices.Clip(before), part)
	}
	return r
}

// takeStagedParts completes the last command of a restore with the stored parts, and deletes them. It returns any other
// command unchanged, and deletes the parts of a restore that was abandoned.
func (t *txn) takeStagedParts(c Command) (Command, *topology.Rejected) {
	staged := t.state.stagedRestore
	if c.Restore != nil || len(staged) > 0 && t.proposedAtMS-staged[len(staged)-1].Part.At > restorePartLifeMS {
		t.state.stagedRestore = nil
	}
	if c.Restore == nil || c.Restore.Part.N == 0 {
		return c, nil
	}
	parts, r := staged.partsBefore(c.Restore.Part)
	c.Restore = new(c.Restore.joinedWith(parts))
	return c, r
}
