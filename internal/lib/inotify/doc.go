// Package inotify waits for changes of files without polling.
package inotify
