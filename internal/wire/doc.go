// Package wire is the HTTP transport of the API: a client, its headers and errors, and the frames of streams. Package
// agent/api has the bodies that users see. The subpackages have what only agents exchange.
package wire
