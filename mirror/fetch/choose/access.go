package choose

import "golang.org/x/mod/module"

// The path of a private module can lead to a repository with another path, called its alias. The
// client then needs the permission for both, and a version must pass the rules for both.

// checkAccess makes the caller check the client's permission for the repository.
func (c *chooser) checkAccess() { c.alias() }

// alias returns the path of the module's repository, or "" if that is the module's own path.
func (c *chooser) alias() string {
	switch {
	case c.Access != nil:
		return c.Access.Alias
	case c.Source.IsPublic:
		return ""
	case c.Want == Latest:
		c.require(Need{Kind: NeedAccess, Versions: []string{c.offer.Latest}, IsReplaced: c.offer.IsReplaced})
		return ""
	case c.Want == List && c.Source.NamesRepository:
		c.require(Need{Kind: NeedAccess})
		return ""
	}
	return c.aliasOfNewest(c.set(Published))
}

func (c *chooser) aliasOfNewest(stored []string) string {
	if c.Source.IsPublic || len(stored) == 0 {
		return ""
	}
	return partOf(c, c.Aliases, c.newest(stored), Need{Kind: NeedAlias})
}

// takeReadable makes the offer for a client that may not read the repository to which the path leads
// now. It keeps the versions that were stored before the move, and "go install" needs a list even for
// an exact version.
func (c *chooser) takeReadable() {
	stored := c.set(Published)
	if c.Readable == nil {
		c.require(Need{Kind: NeedReadable, Versions: stored})
	}

	readable := c.omit(stored, NotReadable, func(v string) bool {
		_, ok := c.Readable[v]
		return !ok
	})
	allowed := c.omit(readable, Refused, func(v string) bool { return c.Readable[v].Err != nil })
	if len(allowed) == 0 {
		c.offer.Denial.Err = c.Access.Denial
		return
	}

	allowed = c.unretractedBy(c.newest(readable), allowed)
	if c.Want == Latest {
		c.offer.Latest, c.offer.IsReplaced = c.latestOf(allowed), true
		return
	}
	c.offer.Versions = union(filter(allowed, func(v string) bool { return !module.IsPseudoVersion(v) }))
}
