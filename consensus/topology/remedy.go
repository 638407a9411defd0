package topology

// Harm is the worst consequence of a Remedy's command, provided that the remedy's precondition holds.
type Harm string

// The values of Harm, from the mildest to the worst.
const (
	HarmNone   Harm = ""
	HarmOutage Harm = "outage" // the app does not serve for a while
	HarmWrites Harm = "writes" // the app loses the writes made after Remedy.Since
	HarmData   Harm = "data"   // the copy lacks all its data
)
