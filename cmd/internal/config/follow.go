package config

import (
	"strings"

	"github.com/spf13/pflag"

	"modmirror/mirror/fetch"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/upstream"
)

// Follow holds the settings for continuously copying the modules of another mirror.
type Follow struct {
	URL      string
	Parallel int
	Limit    Rate

	// Once is called with the result when copying has finished. It is nil unless --once was given.
	Once func(feed.Status, error)
}

const maxFollowParallel = 256

func (c *Follow) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.URL, "follow", "",
		"copy all modules of the mirror at this `URL`, continuously; also the default of --upstream")
	fs.IntVar(&c.Parallel, "follow-parallel", 16, "`number` of versions to copy at a time, 1 to 256")
	fs.Var(&c.Limit, "follow-limit",
		"`bytes` per second to copy from the followed mirror, such as 5MB (default: no limit)")
}

func (c *Follow) validate(offline, noUpstream bool) error {
	switch {
	case c.URL != "" && noUpstream:
		return Errorf("--follow and --no-upstream: set --follow only on nodes with upstream access")
	case c.URL != "" && offline:
		return Errorf("--follow and --offline: an offline node cannot follow a mirror; set only one")
	case c.Parallel < 1 || c.Parallel > maxFollowParallel:
		return Errorf("--follow-parallel: want 1 to %d", maxFollowParallel)
	case c.Limit > 0 && c.Limit < fetch.MinAcquireLimit:
		return Errorf("--follow-limit: at least 64KiB, because the other mirror disconnects slower clients")
	}
	return nil
}

// IsFirstIn reports whether the followed mirror is the first entry of an upstream list.
func (c *Follow) IsFirstIn(list *upstream.List, network upstream.Config) bool {
	if c.URL == "" || list == nil {
		return false
	}

	followed, err := upstream.NewEndpoint(c.URL, network)
	if err != nil {
		return false // the node reports it when it opens that mirror
	}
	defer followed.Close()

	entries := list.Entries()
	return len(entries) > 0 && strings.EqualFold(entries[0].Below("").String(), followed.String())
}

// IsOnlyUpstream reports whether the followed mirror is the only entry of an upstream list. Such a
// follower contacts no checksum database itself, because it does not know which names are private.
func (c *Follow) IsOnlyUpstream(list *upstream.List, network upstream.Config) bool {
	return c.IsFirstIn(list, network) && len(list.Entries()) == 1
}
