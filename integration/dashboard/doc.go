// Package dashboard tests ganglion ui in Chromium and ganglion top under tmux, on meshes of real
// agents. It also draws the pictures of the dashboard for the docs.
package dashboard
