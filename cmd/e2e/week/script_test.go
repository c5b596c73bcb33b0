//go:build slow

package week

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// situation is one section of the script. The head of that file describes the language.
type situation struct {
	name         string
	places       []string
	flags        map[string][]string // additional flags, by place
	privateSumDB bool
	moreEntries  bool // the mirrors have private entries for van/ and sdk/ too
	defaults     bool // the mirrors cache, retry and prefetch as they do by default
	steps        []step
}

// step is one line of a situation.
type step struct {
	line    int
	phase   string   // the last line before it that begins with "--"
	places  []string // empty if the step changes the world around the mirrors
	project string
	text    string // without the places and the project
}

// The places, in the order in which a step visits them.
const (
	member   = "member"
	edge     = "edge"
	follower = "follower"
	offline  = "offline"
)

var allPlaces = []string{member, edge, follower, offline}

// The script and the table have short names for modules.
const (
	publicPrefix  = "example.com/"
	gitHost       = "git.example.test"
	privatePrefix = gitHost + "/acme/"
	vanityHost    = "go.example.test"
	uploadHost    = "sdk.example.test"
)

var (
	longNames = strings.NewReplacer(
		"pub/", publicPrefix, "git/", privatePrefix, "van/", vanityHost+"/", "sdk/", uploadHost+"/")
	shortNames = strings.NewReplacer(
		publicPrefix, "pub/", privatePrefix, "git/", vanityHost+"/", "van/", uploadHost+"/", "sdk/")

	placedStep  = regexp.MustCompile(`^((?:(?:member|edge|follower|offline|online|all),?)+)(?: (\w+))?: +(.+)`)
	numberRange = regexp.MustCompile(`\{1\.\.(\d+)\}`)
)

func parseScript(t *testing.T, script string) (all []*situation) {
	var s *situation
	var phase string
	for i, line := range strings.Split(script, "\n") {
		word, rest, _ := strings.Cut(line, " ")
		switch {
		case line == "" || word == "#":
		case word == "==":
			s, phase = &situation{name: rest, places: allPlaces, flags: map[string][]string{}}, ""
			all = append(all, s)
		case s == nil:
			t.Fatalf("%s:%d: a step outside a situation", scriptFile, i+1)
		case word == "--":
			phase = rest
		case word == "places":
			s.places = strings.Fields(rest)
		case word == "flags":
			place, flags, _ := strings.Cut(rest, " ")
			s.flags[place] = strings.Fields(flags)
		case word == "private-sumdb":
			s.privateSumDB = true
		case word == "more-entries":
			s.moreEntries = true
		case word == "defaults":
			s.defaults = true
		default:
			next := step{line: i + 1, phase: phase, text: line}
			if m := placedStep.FindStringSubmatch(line); m != nil {
				next.places, next.project, next.text = s.expandPlaces(m[1]), m[2], m[3]
			}
			s.steps = append(s.steps, next)
		}
	}
	return all
}

func (s *situation) expandPlaces(list string) []string {
	switch list {
	case "all":
		return s.places
	case "online":
		return slices.DeleteFunc(slices.Clone(s.places), func(place string) bool { return place == offline })
	}
	return strings.Split(list, ",")
}

// commands returns the words of the step with the real names of modules, once for each number of a
// range such as {1..50}.
func (s step) commands() (all [][]string) {
	count := 1
	if m := numberRange.FindStringSubmatch(s.text); m != nil {
		count, _ = strconv.Atoi(m[1]) // it has only digits
	}

	for i := range count {
		text := numberRange.ReplaceAllString(s.text, strconv.Itoa(i+1))
		all = append(all, strings.Fields(longNames.Replace(text)))
	}
	return all
}
