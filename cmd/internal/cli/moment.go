package cli

import (
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/units"
)

// parseMoment parses the value of --at. A time without a zone is interpreted in now.Location().
func parseMoment(text string, now time.Time) (time.Time, error) {
	t, ok := units.ReadMoment(strings.TrimSpace(text), now)
	switch {
	case !ok || t.IsZero():
		return t, config.Errorf("--at %q: want a time such as 2026-03-01T14:30:00Z, '2026-03-01 14:30', "+
			"'14:30 UTC' or '2h ago'", text)
	case t.After(now.Add(time.Minute)):
		// Up to a minute in the future is tolerated, because the cluster's clock may be ahead of ours.
		return t, config.Errorf("--at %q is in the future (%s): check the time zone, or leave --at out for the latest state",
			text, t.UTC().Format(time.RFC3339))
	}
	return t, nil
}
