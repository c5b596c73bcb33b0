package history

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/replicate/catalog"
)

// Key describes the key with which a history signs for its sites. It never has the secret, because
// nodes exchange it. So a peer can name a later key, but only an open catalog can deliver one.
type Key struct {
	Verifier string    `json:"verifier,omitempty"` // empty if the history has no key yet
	Made     time.Time `json:"made,omitzero"`      // see [catalog.Sites.SigningKeyTime]
	Retired  []string  `json:"retired,omitempty"`  // the verifiers of the keys that it has replaced
}

// ReadKey describes the key of a catalog. After an error, the result has the readable parts. It is nil
// if the key itself is unreadable.
func ReadKey(ctx context.Context, c *catalog.Reader) (*Key, error) {
	stored, _, err := c.Sites().SigningKey(ctx)
	if err != nil {
		return nil, err
	}
	if stored.Verifier == "" {
		return &Key{}, nil
	}

	made, madeErr := c.Sites().SigningKeyTime(ctx)
	retired, retiredErr := c.Sites().RetiredKeys(ctx)
	return &Key{Verifier: stored.Verifier, Made: made, Retired: retired}, errors.Join(madeErr, retiredErr)
}

// isLaterThan reports whether k must replace other. The clock decides only if neither has retired the
// other, as when both histories have replaced a common key.
func (k Key) isLaterThan(other Key) bool {
	switch {
	case k.Verifier == "", k.Verifier == other.Verifier, slices.Contains(other.Retired, k.Verifier):
		return false
	case other.Verifier == "", slices.Contains(k.Retired, other.Verifier):
		return true
	}
	return k.Made.After(other.Made)
}

// retiring returns k with more retired keys.
func (k Key) retiring(verifiers ...string) *Key {
	k.Retired = slices.Clone(k.Retired)
	for _, v := range verifiers {
		if v != "" && v != k.Verifier && !slices.Contains(k.Retired, v) {
			k.Retired = append(k.Retired, v)
		}
	}
	return &k
}

// KeyChange replaces the key of a history by the later key of another.
type KeyChange struct{ Old, New Key }

func (c *Changes) addKey(ours, theirs State) {
	isKnown := ours.Key != nil && theirs.Key != nil
	if isKnown && theirs.IsRelated(ours) && theirs.Key.isLaterThan(*ours.Key) {
		c.SigningKey, c.Rules.Key = true, &KeyChange{Old: *ours.Key, New: *theirs.Key}
	}
}

// Commands returns the commands that make the change, given the secret of the new key. The key keeps
// its time, so that it does not look later than a key that another history has made since.
func (c KeyChange) Commands(signer, by string, now time.Time) []catalog.Command {
	all := []catalog.Command{catalog.SigningKeyCommand{
		SigningKey: catalog.SigningKey{Signer: signer, Verifier: c.New.Verifier},
		Replaces:   c.Old.Verifier,
		Time:       cmp.Or(c.New.Made, now),
		By:         by,
	}}

	for _, verifier := range c.New.retiring(c.Old.Verifier).Retired {
		if !slices.Contains(c.Old.Retired, verifier) {
			all = append(all, catalog.RetireKeyCommand(verifier, now, by))
		}
	}
	return all
}
