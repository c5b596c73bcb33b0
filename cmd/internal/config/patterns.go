package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
)

// wasAccepted matches the invalid module patterns that earlier releases accepted. They contain *, +
// or a backslash, and do not look like URLs.
var wasAccepted = lazyRegexp(`^[^@:]*[*+\\][^@]*$`)

// readPattern validates and normalizes a module pattern from the configuration.
//
// A pattern that can match a module keeps its meaning. Earlier releases also accepted regular
// expressions such as team/.*, which match nothing. Such a pattern is converted to the intended
// glob, team/*, and reported as repaired. If that would grant access or make every module private,
// readPattern returns an error instead, because an upgrade must do neither.
func readPattern(text string, grantsAccess bool) (pattern string, repaired bool, err error) {
	text = strings.TrimSuffix(strings.TrimSpace(text), "/")
	p, err := names.ParsePattern(text)
	meant := names.SuggestPattern(text)
	mayRepair := !grantsAccess && meant != "" && meant != private.All

	switch {
	case err != nil && mayRepair && wasAccepted().MatchString(text):
		text, repaired = meant, true
	case names.CanMatch(text):
	case err != nil:
		return text, false, err
	default:
		text = p.String()
	}

	if host, _, _ := strings.Cut(text, "/"); !strings.Contains(host, "[") {
		text = strings.ToLower(host) + text[len(host):]
	}
	return text, repaired, nil
}

func patternWarnings(pattern string) []string {
	if err := names.Misleading(pattern); err != nil {
		return []string{fmt.Sprintf("%s: %v", pattern, err)}
	}
	if doubt := names.StoredPattern(pattern).Warning(); doubt != "" {
		return []string{doubt}
	}
	return nil
}

func (e *privateEntry) readMatch() error {
	match, repaired, err := readPattern(e.Match, e.Public || e.Anyone)
	if repaired {
		e.typed = cmp.Or(e.typed, e.Match)
	}
	e.Match = match
	return err
}

// Warnings implements [warner]. The entries must be valid.
func (p *Private) Warnings() (remarks []string) {
	for _, e := range *p {
		if e.typed != "" {
			remarks = append(remarks, fmt.Sprintf("%s%s is not a glob as in GOPRIVATE, and is read as %s; write that", e.typed, e.lineNote(), e.Match))
		}
		remarks = append(remarks, patternWarnings(e.Match)...)
	}
	return remarks
}

var regexClaim = lazyRegexp(`^\^|\$$|(^|[/:@])\.[*+]|\(.*\|.*\)`)

// Warnings implements [warner].
func (o *Issuers) Warnings() (remarks []string) {
	for _, issuer := range *o {
		remarks = append(remarks, issuer.Warnings()...)
		for _, rule := range issuer.Rules {
			for _, claim := range slices.Sorted(maps.Keys(rule.Claims)) {
				if slices.ContainsFunc(rule.Claims[claim], regexClaim().MatchString) {
					remarks = append(remarks,
						"the claim "+claim+" has a regular expression; write a glob, such as repo:acme/*")
				}
			}
			for _, pattern := range rule.Read {
				remarks = append(remarks, patternWarnings(pattern)...)
			}
		}
	}
	return remarks
}
