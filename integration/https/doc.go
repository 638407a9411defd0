// Package https tests the ingress from outside, with real agents in network namespaces: routes,
// the process that serves them, certificates and the address.
package https
