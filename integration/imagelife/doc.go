// Package imagelife takes container images through their whole life on a mesh of two hosts, with
// the real command line. The tests of both drivers call Run, so both keep the same promises.
package imagelife
