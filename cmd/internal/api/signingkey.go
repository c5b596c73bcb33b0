package api

import "modmirror/replicate/sites"

// SigningKeyPath is the route of [SigningKeyHandler]. Even reading the key requires POST, because
// the key is generated if it does not exist yet.
const SigningKeyPath = "/v1/signing-key"

// SigningKeyRequest is the body of a request to [SigningKeyPath].
type SigningKeyRequest struct {
	Replace bool `json:"replace,omitzero"`
	// By names the person responsible, for the audit log. On the client port, the token's name is
	// used instead.
	By string `json:"by"`
}

// SigningKey is the response body of [SigningKeyPath].
type SigningKey struct {
	Key string `json:"key"` // the public key that verifies signatures

	Confirmation
}

// SigningKeyHandler returns the handler that shows or replaces the key that a central mirror uses
// to sign data for its sites.
func SigningKeyHandler(centre *sites.Centre) Handler {
	return func(r Request) (_ any, err error) {
		var q SigningKeyRequest
		if err := r.decode(maxSmallBody, &q); err != nil {
			return nil, err
		}

		var answer SigningKey
		if !q.Replace {
			answer.Key, err = centre.Key(r.Context())
			// Return a value. A pointer would implement [Change], and the server would then wait
			// for the other nodes to confirm a request that only reads the key.
			return answer, err
		}
		answer.Key, err = centre.ReplaceKey(r.Context(), r.actor(q.By))
		return &answer, err
	}
}
