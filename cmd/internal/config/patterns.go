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

// legacyPattern matches the invalid module patterns that earlier releases accepted. They contain *,
// + or a backslash, and do not look like URLs.
var legacyPattern = lazyRegexp(`^[^@:]*[*+\\][^@]*$`)

// readPattern validates and normalizes a module pattern from the configuration.
//
// Earlier releases also accepted regular expressions such as team/.*, which match no module when
// read as a glob. readPattern converts such a pattern to the intended glob, team/*, and reports it
// as repaired. It never changes the meaning of a pattern that can already match a module.
//
// An upgrade must not silently grant access or make every module private. So if grantsAccess is
// true, or if the glob would match all modules, readPattern returns an error instead of repairing.
func readPattern(text string, grantsAccess bool) (pattern string, repaired bool, err error) {
	text = strings.TrimSuffix(strings.TrimSpace(text), "/")
	p, err := names.ParsePattern(text)
	intended := names.SuggestPattern(text)
	mayRepair := !grantsAccess && intended != "" && intended != private.All

	switch {
	case err != nil && mayRepair && legacyPattern().MatchString(text):
		return lowercaseHost(intended), true, nil
	case names.CanMatch(text):
		return lowercaseHost(text), false, nil
	case err != nil:
		return text, false, err
	}
	return lowercaseHost(p.String()), false, nil
}

// lowercaseHost converts the first path element of a pattern to lower case, unless that element
// contains a character class such as [A-Z].
func lowercaseHost(pattern string) string {
	host, _, _ := strings.Cut(pattern, "/")
	if strings.Contains(host, "[") {
		return pattern
	}
	return strings.ToLower(host) + pattern[len(host):]
}

func patternWarnings(pattern string) []string {
	if err := names.Misleading(pattern); err != nil {
		return []string{fmt.Sprintf("%s: %v", pattern, err)}
	}
	if warning := names.StoredPattern(pattern).Warning(); warning != "" {
		return []string{warning}
	}
	return nil
}

func (e *privateEntry) normalizeMatch() error {
	match, repaired, err := readPattern(e.Match, e.Public || e.Anyone)
	if repaired {
		e.originalMatch = cmp.Or(e.originalMatch, e.Match)
	}
	e.Match = match
	return err
}

// Warnings implements [warner]. The entries must be valid.
func (p *Private) Warnings() (remarks []string) {
	for _, e := range *p {
		if e.originalMatch != "" {
			remarks = append(remarks, fmt.Sprintf("%s%s is not a glob as in GOPRIVATE, and is read as %s; write that",
				e.originalMatch, e.lineNote(), e.Match))
		}
		remarks = append(remarks, patternWarnings(e.Match)...)
	}
	return remarks
}

// regexClaim matches a claim pattern that looks like a regular expression rather than a glob.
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
			for _, pattern := range rule.Patterns() {
				remarks = append(remarks, patternWarnings(pattern)...)
			}
		}
	}
	return remarks
}
