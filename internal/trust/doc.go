// Package trust lets the hosts of one mesh authenticate each other, and rejects everyone else.
//
// A mesh has one CA ([Authority]), created by its first host. Each host and operator holds its own key and a
// certificate that the CA signed ([Identity]). A URI of the form spiffe://<mesh id>/<role>/<host> names the holder;
// [PeerOf] reads it. A new host gets its certificate with a token ([Token]) that pins the CA and carries a secret
// ([Join], [ServeJoin]).
//
// All of a mesh's TCP traffic, except that between NATS servers and that of gossip, arrives on one port. There [Mux] splits
// TLS 1.3 connections by ALPN: [ALPNRaft], [ALPNH2], [ALPNNATS], [ALPNKeys] and [ALPNJoin]. The peer's
// mesh and role are checked inside the handshake, before any payload is read. Only [ALPNJoin] needs no client certificate.
//
// # Serving and calling HTTP
//
// The connections that a Mux yields are plain *tls.Conn, so net/http speaks
// HTTP/2 over them by itself. The server's TLSConfig is not used for a
// handshake; naming h2 in it is what switches HTTP/2 on:
//
//	mux, err := trust.NewMux(trust.MuxConfig{
//		Listener: tcp,
//		TLS:      identity.ServerTLS(trust.ALPNRaft, trust.ALPNH2, trust.ALPNJoin),
//	})
//	srv := &http.Server{
//		Handler:   handler,
//		TLSConfig: &tls.Config{NextProtos: []string{trust.ALPNH2}, MinVersion: tls.VersionTLS13},
//	}
//	go srv.Serve(mux.Listener(trust.ALPNH2)) // and: go mux.Run(ctx)
//
// A handler identifies its caller with PeerOf(*r.TLS). Clients use [Identity.HTTPTransport], an http.Transport that connects
// with [Identity.Dial] and speaks HTTP/2. The host in a URL is used only to connect; the server is verified by the URI in
// its certificate.
//
// # Validity and clocks
//
// The certificate of a host is valid for [HostLife]. Once the time that [RenewalTime]
// returns has come, a host that has the CA's key issues a new certificate for the same key ([Authority.Renew]).
// [Identity.SetCertificate] then puts it into every TLS configuration of the identity.
//
// A certificate's NotBefore time is not enforced between hosts, because a host without a battery-backed clock boots with a
// date in the past. Expiry is checked against [Identity.ExpiryCheckTime], on every protocol except [ALPNKeys].
package trust
