package spec

import "github.com/ganglion-mesh/ganglion/intent"

// KeepCovers reports whether k keeps all backups that other keeps: none of its numbers is lower.
func KeepCovers(k intent.Keep, other intent.Keep) bool {
	return k.Last >= other.Last && k.Hourly >= other.Hourly && k.Daily >= other.Daily &&
		k.Weekly >= other.Weekly && k.Monthly >= other.Monthly && k.Yearly >= other.Yearly
}
