package s3

import (
	"context"
	"errors"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"modmirror/mirror/store/bucket/rest"
)

type keys = credentials.Value

// keySource supplies access keys, for example from files, a profile or an IAM role.
type keySource struct {
	name        string // describes the source in messages, without a secret
	fetch       func(context.Context) (keys, error)
	alwaysFetch bool // if true, the keys are fetched again before every request
}

// adapt converts s for a [rest.Keyring].
func (s keySource) adapt() rest.Source {
	fetch := func(ctx context.Context) (rest.Credential, error) {
		k, err := s.fetch(ctx)
		if err != nil {
			return rest.Credential{}, err
		}

		// A Kubernetes secret often ends with a newline.
		id, secret := strings.TrimSpace(k.AccessKeyID), strings.TrimSpace(k.SecretAccessKey)
		if id == "" || secret == "" { // minio-go would send unsigned requests
			return rest.Credential{}, errors.New("the response has no keys")
		}
		return rest.Credential{
			Label:   "the access key ending in " + id[max(len(id)-4, 0):],
			ID:      id,
			Secret:  secret,
			Token:   strings.TrimSpace(k.SessionToken),
			Expires: k.Expiration,
		}, nil
	}
	return rest.Source{Name: s.name, Fetch: fetch, Changed: func() bool { return s.alwaysFetch }}
}

// keyProvider supplies minio-go with the keyring's current keys. It must never block, because
// minio-go calls it while holding a lock, and waiting for that lock cannot be cancelled.
type keyProvider struct{ ring *rest.Keyring }

func (s keyProvider) IsExpired() bool { return true }

func (s keyProvider) Retrieve() (keys, error) {
	k := s.ring.Current()
	return keys{
		AccessKeyID: k.ID, SecretAccessKey: k.Secret, SessionToken: k.Token, SignerType: credentials.SignatureV4,
	}, nil
}

func (s keyProvider) RetrieveWithCredContext(*credentials.CredContext) (keys, error) {
	return s.Retrieve()
}
