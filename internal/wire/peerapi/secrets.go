package peerapi

import "github.com/ganglion-mesh/ganglion/consensus/state"

// SecretValuesRequest is the body of POST /v1/secret-values, by which an agent asks a voter for
// the values that its copies use. The answer is a list of SecretValue.
type SecretValuesRequest struct {
	Host   string            `json:"host"`
	Wanted []state.SecretRef `json:"wanted"`
}

// SecretValue is a decrypted value on its way to an agent.
type SecretValue struct {
	state.SecretRef        // the promoted String method keeps Value out of formatted output
	Value           []byte `json:"value,omitempty"`
	Lost            bool   `json:"lost,omitempty"` // no voter has the key to decrypt the value
}

// SecretKeysRequest is the body of POST /v1/secret-keys, by which a Raft server asks another for the keys that encrypt secrets.
type SecretKeysRequest struct {
	IDs    []string `json:"ids"`
	Server string   `json:"server"` // the id of the caller's Raft server
	Proof  []byte   `json:"proof"`  // the caller's host id, signed with the key of the mesh's CA
}

// SecretKeys is the answer to a SecretKeysRequest.
type SecretKeys struct {
	Keys [][]byte `json:"keys"`
}

// FetchSecretKeys is the body of POST /v1/secret-keys/fetch. The voter answers once it has these
// keys. Without IDs, it answers once it has all keys that the log names.
type FetchSecretKeys struct {
	IDs []string `json:"ids,omitempty"`
}
