package edits

import "math/rand/v2"

// Kind is what a step does.
type Kind string

// The kinds of steps. The first five end with an edit. After the others, the user returns to the files of the step before.
const (
	Edit        Kind = "edit"
	EditNoPrune Kind = "edit, and prune later"
	MoveTag     Kind = "move the tag"
	DeleteTag   Kind = "delete the tag"
	BadImage    Kind = "move the tag to an image that crashes" // the user rolls it back before the edit

	WrongRelease Kind = "release with another user's .env" // it runs, and the user rolls it back
	BadRelease   Kind = "release that crashes"
	BadRename    Kind = "rename a service, which then crashes"
)

// Successor is the name that BadRename gives to a service.
const Successor = "site"

// Step is one deployment of a history.
type Step struct {
	Kind  Kind
	Files Checkout
}

// History returns the steps that follow the deployment of First. It has each kind of step, in a random order.
func History(seed uint64) (steps []Step) {
	rng := rand.New(rand.NewPCG(seed, 0))
	kinds := []Kind{Edit, Edit, Edit, Edit, Edit, Edit, Edit, EditNoPrune, MoveTag, DeleteTag, WrongRelease, BadRelease, BadImage, BadRename}
	rng.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })

	good := First()
	for i, kind := range kinds {
		files := good.Clone()
		switch kind {
		case WrongRelease:
			files = files.edited(rng)
			files.Setting, files.Password = files.Setting+100*rng.IntN(2), new("wrong")
		case BadRelease:
			files.Password, files.Crashing = new("wrong"), files.Names()[rng.IntN(len(files.Services)):]
		case BadRename:
			files.rename(pick(rng, files.Names()), Successor)
			files.Crashing = []string{Successor}
		default:
			for range 1 + rng.IntN(2) {
				files = files.edited(rng)
			}
			if rng.IntN(4) == 0 {
				files.Setting = i
			}
			good = files
		}
		steps = append(steps, Step{kind, files})
	}
	return steps
}
