package trust

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
)

// This file signs messages that any holder of the gossip key could otherwise forge. A host signs with the key of its
// certificate. The mesh signs ("seals") with the key of its CA, which only voters hold. A signature is valid for one
// purpose and one mesh.

// signedPrefix is the prefix of all signed messages. The same keys sign certificates and handshakes, and the prefix
// keeps a signature from being mistaken for one of those.
const signedPrefix = "ganglion signed note\x00"

func digestToSign(meshID, purpose string, payload []byte) []byte {
	h := sha256.New()
	h.Write([]byte(signedPrefix + meshID + "\x00" + purpose + "\x00"))
	h.Write(payload)
	return h.Sum(nil)
}

func signWith(key crypto.Signer, digest []byte) ([]byte, error) {
	if _, ok := key.Public().(ed25519.PublicKey); ok {
		return key.Sign(rand.Reader, digest, crypto.Hash(0))
	}
	return key.Sign(rand.Reader, digest, crypto.SHA256)
}

func verifyWith(public any, digest, sig []byte) error {
	ok := false
	switch p := public.(type) {
	case *ecdsa.PublicKey:
		ok = ecdsa.VerifyASN1(p, digest, sig)
	case ed25519.PublicKey:
		ok = ed25519.Verify(p, digest, sig)
	}
	if !ok {
		return errors.New("the signature does not fit")
	}
	return nil
}

// Sign signs payload for a purpose with this identity's key. It also returns the identity's certificate, which the
// verifier needs together with the signature.
func (i *Identity) Sign(purpose string, payload []byte) (sig, cert []byte, err error) {
	key, ok := i.chain.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, nil, errors.New("sign: the identity's key cannot sign")
	}
	sig, err = signWith(key, digestToSign(i.peer.MeshID, purpose, payload))
	if err != nil {
		return nil, nil, fmt.Errorf("sign: %w", err)
	}
	return sig, i.Certificate().Raw, nil
}

// CheckSigned verifies that a host of this mesh signed payload for the purpose. It returns that host, and the public
// key from its certificate. It ignores the certificate's expiry, so it needs no clock.
func (i *Identity) CheckSigned(purpose string, payload, sig, cert []byte) (Peer, []byte, error) {
	leaf, err := x509.ParseCertificate(cert)
	if err != nil {
		return Peer{}, nil, fmt.Errorf("check signature: certificate: %w", err)
	}
	if leaf.IsCA || !bytes.Equal(leaf.Raw, cert) {
		return Peer{}, nil, errors.New("check signature: not a host's certificate")
	}
	if err := i.anchor.verifyAt(leaf, x509.ExtKeyUsageServerAuth, leaf.NotBefore); err != nil {
		return Peer{}, nil, fmt.Errorf("check signature: not by a host of this mesh: %w", err)
	}

	peer, err := peerOfCert(leaf)
	if err != nil {
		return Peer{}, nil, err
	}
	if peer.MeshID != i.anchor.meshID || peer.Role != RoleAgent {
		return Peer{}, nil, fmt.Errorf("check signature: %s is not a host of this mesh", peer)
	}

	if err := verifyWith(leaf.PublicKey, digestToSign(peer.MeshID, purpose, payload), sig); err != nil {
		return Peer{}, nil, fmt.Errorf("check signature of %s: %w", peer, err)
	}
	return peer, leaf.RawSubjectPublicKeyInfo, nil
}

// SignPayload signs payload for a purpose with the CA's key, on behalf of the whole mesh. Only voters have that key.
func (a Authority) SignPayload(purpose string, payload []byte) ([]byte, error) {
	ca, key, err := a.parse()
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	meshID, err := meshIDOfCA(ca)
	if err != nil {
		return nil, fmt.Errorf("seal: authority: %w", err)
	}
	sig, err := signWith(key, digestToSign(meshID, purpose, payload))
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	return sig, nil
}

// VerifyCASignature verifies that the CA of this mesh signed payload for the purpose.
func (i *Identity) VerifyCASignature(purpose string, payload, sig []byte) error {
	if err := verifyWith(i.anchor.ca.PublicKey, digestToSign(i.anchor.meshID, purpose, payload), sig); err != nil {
		return fmt.Errorf("check seal: %w", err)
	}
	return nil
}
