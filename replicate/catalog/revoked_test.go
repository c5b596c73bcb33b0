package catalog

import (
	"testing"
	"time"
)

func TestRevokedSecretIsKeptUntilItWouldHaveExpired(t *testing.T) {
	t.Parallel()
	m := tokenMachine(t)
	revoked, _ := newToken("revoked")
	rotated, _ := newToken("rotated")
	valid, _ := newToken("rotated")
	endless, _ := newToken("endless", func(t *Token) { t.Expires = time.Time{} })
	wantRevoked := func(token Token, want bool) {
		t.Helper()
		if got, err := m.catalog.IsRevoked(t.Context(), token.Hash); got != want || err != nil {
			t.Errorf("IsRevoked(%s) = %v, %v, want %v", token.Name, got, err, want)
		}
	}

	m.apply(TokenCommand{revoked}, TokenCommand{rotated}, TokenCommand{endless}, RotateCommand{Token: valid},
		RevokeCommand{ID: revoked.ID(), At: tokenTime.Add(time.Second), By: "root"},
		RevokeCommand{ID: endless.ID(), At: tokenTime.Add(time.Minute), By: "root"})
	wantRevoked(revoked, true)
	wantRevoked(rotated, true)
	wantRevoked(valid, false)

	if got, err := m.catalog.Revoked(t.Context()); len(got.Hashes) != 3 || !got.AreKept || got.Upgraded != "" {
		t.Errorf("Revoked() = %+v, %v, want three hashes, kept from the start", got, err)
	}

	m.apply(SweepCommand{At: revoked.Expires.Add(sweepAfter).Unix()})
	wantRevoked(revoked, false)
	wantRevoked(endless, true)
}

func TestUpgradeIsRecordedIfRevocationsMayBeLost(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		from, to int64
		want     string
	}{
		{firstLevel, newestLevel, ""},
		{privateLevel, newestLevel, "C"},
		{revokedLevel - 1, revokedLevel, "C"},
		{firstLevel, newClusterLevel - 1, "C"}, // nodes of older releases apply this entry too
	} {
		m := newMachine(t)
		m.apply(ClusterCommand{"C"}, LevelCommand{tt.from, "N"}, LevelCommand{tt.to, "N"})

		if got, err := m.catalog.Revoked(t.Context()); got.Upgraded != tt.want || err != nil {
			t.Errorf("from level %d to %d: Upgraded = %q, %v, want %q", tt.from, tt.to, got.Upgraded, err, tt.want)
		}
	}
}
