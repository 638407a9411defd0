// Package trust lets the hosts of one mesh authenticate each other, and rejects everyone else.
//
// A mesh has one CA ([Authority]), created by its first host. Each host and operator holds its own key and a
// certificate that the CA signed ([Identity]). A URI of the form spiffe://<mesh id>/<role>/<host> names the holder;
// [PeerOf] reads it. A new host gets its certificate with a token ([Token]) that pins the CA and carries a secret
// ([Join], [ServeJoin]).
//
// All of a mesh's TCP traffic but that of NATS servers and gossip arrives on one port,
// where [Mux] splits TLS 1.3 connections by ALPN: [ALPNRaftProved], [ALPNRaft], [ALPNH2],
// [ALPNNATS], [ALPNKeys] and [ALPNJoin]. Mesh and role of the peer are checked inside the
// handshake, before a byte of payload is read. Only [ALPNJoin] goes without a client certificate.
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
// A handler reads its caller with PeerOf(*r.TLS). Clients use
// [Identity.HTTPTransport], which is an http.Transport whose DialTLSContext is
// [Identity.Dial] with ForceAttemptHTTP2 set; host names in the URL are
// addresses only, the certificate's URI is what is verified.
//
// # Validity and clocks
//
// The certificate of a host lasts [HostLife], or [LongLife] if the host cannot renew it. From [Due] on, a holder of the
// CA's key renews it for the same key ([Authority.Renew]), and [Identity.SetCertificate] puts it into every TLS
// configuration of the identity.
//
// The start of validity is not enforced between hosts, because hosts without a battery-backed clock boot in the past.
// Expiry is enforced, by [Identity.Now], on every protocol except [ALPNKeys].
package trust
