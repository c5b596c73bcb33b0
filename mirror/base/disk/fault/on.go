//go:build faults

package fault

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Enabled reports whether this is a build with -tags faults.
const Enabled = true

// Point marks a failpoint: a step at which a test can kill, stop or delay the process.
func Point(n Name) {
	if err := hit(n); err != nil {
		die(fmt.Sprintf("a rule makes %s fail, at which no operation of the disk begins", n))
	}
}

// Error is like [Point], but can also inject a failure. Call it before a disk operation, and handle
// its error as if the operation had returned it.
func Error(n Name) error { return hit(n) }

// Limit returns the named limit from MODMIRROR_FAULTS_LIMITS, or n if it is not set there.
func Limit(name string, n int64) int64 {
	for _, set := range strings.Split(os.Getenv("MODMIRROR_FAULTS_LIMITS"), ",") {
		if key, value, _ := strings.Cut(set, "="); key == name {
			limit, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				die(fmt.Sprintf("limit %s: %v", name, err))
			}
			return limit
		}
	}
	return n
}

// rule is one line of the MODMIRROR_FAULTS file, such as "blob.rename 1 kill".
type rule struct {
	name Name
	// firstHit is when the rule triggers: 3 means the third time that the failpoint is reached.
	firstHit int
	// repeats makes the rule also trigger every time after that.
	repeats bool
	action  string
	delay   time.Duration
	err     error
}

// control holds the active rules, and counts how often each failpoint was reached.
var control struct {
	mu    sync.Mutex
	text  string       // guarded by mu; the contents of the rules file when it was last read
	rules []rule       // guarded by mu; parsed from text
	hits  map[Name]int // guarded by mu; counted since text last changed
}

// hit records that execution has reached failpoint n, and injects a fault if one is due.
func hit(n Name) error {
	file := os.Getenv("MODMIRROR_FAULTS")
	if file == "" {
		return nil
	}
	r, count := triggeredRule(file, n)
	if r == nil {
		return nil
	}

	fmt.Fprintf(os.Stderr, "fault: %s hit %d: %s\n", n, count, r.action)
	switch {
	case r.err != nil:
		return r.err
	case r.delay > 0:
		time.Sleep(r.delay)
	case r.action == "stop":
		// Ignore the error, since a process is always allowed to signal itself.
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	default:
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {} // wait for the signal to arrive
	}
	return nil
}

// triggeredRule counts a hit of failpoint n. If that triggers a rule, it returns the rule and the
// hit count. Otherwise it returns nil.
func triggeredRule(file string, n Name) (*rule, int) {
	c := &control
	c.mu.Lock()
	defer c.mu.Unlock()

	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		die(err.Error())
	}
	if text := string(b); text != c.text || c.hits == nil {
		if c.rules, err = parseRules(text); err != nil {
			die(fmt.Sprintf("%s: %v", file, err))
		}
		c.text, c.hits = text, make(map[Name]int)
	}

	c.hits[n]++
	count := c.hits[n]
	for i := range c.rules {
		r := &c.rules[i]
		triggered := count == r.firstHit || r.repeats && count > r.firstHit
		if r.name == n && triggered {
			return r, count
		}
	}
	return nil, 0
}

func parseRules(text string) (rules []rule, err error) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}

		r, err := parseRule(fields)
		if err != nil {
			return nil, fmt.Errorf("rule %q: %w", strings.TrimSpace(line), err)
		}
		rules = append(rules, r)
	}
	return rules, nil
}

func parseRule(fields []string) (r rule, err error) {
	if len(fields) < 3 {
		return r, errors.New("want a point, a hit number and an action")
	}

	hitNumber, verb, args := fields[1], fields[2], fields[3:]
	r.name = Name(fields[0])
	r.action = strings.Join(fields[2:], " ")

	point := slices.IndexFunc(Points, func(p Description) bool { return p.Name == r.name })
	if point < 0 {
		return r, errors.New("there is no such point")
	}

	r.repeats = strings.HasSuffix(hitNumber, "+")
	r.firstHit, err = strconv.Atoi(strings.TrimSuffix(hitNumber, "+"))
	if err != nil || r.firstHit < 1 {
		return r, fmt.Errorf("%q is not a hit number", hitNumber)
	}

	switch {
	case len(args) == 0 && (verb == "kill" || verb == "stop"):
		return r, nil
	case len(args) == 1 && verb == "delay":
		r.delay, err = time.ParseDuration(args[0])
		if err == nil && r.delay <= 0 {
			err = errors.New("the delay must be positive")
		}
		return r, err
	case len(args) == 1 && verb == "error" && Points[point].Errors:
		r.err = errnos[args[0]]
		if r.err == nil {
			return r, fmt.Errorf("%q is none of EIO, ENOSPC, EDQUOT", args[0])
		}
		return r, nil
	}
	return r, errors.New("this action is not possible at this point")
}

var errnos = map[string]error{"EIO": syscall.EIO, "ENOSPC": syscall.ENOSPC, "EDQUOT": syscall.EDQUOT}

// die reports an invalid fault rule or limit, and exits the process.
func die(why string) {
	fmt.Fprintf(os.Stderr, "fault: %s\n", why)
	const exitInvalidRules = 97
	os.Exit(exitInvalidRules)
}
