package config

import (
	"strings"
	"testing"
	"time"
)

func TestBandwidthFlag(t *testing.T) {
	for text, want := range map[string]int64{
		"200mbit": 25e6, "200Mbit": 25e6, "1gbit": 125e6, "800 kbit": 1e5, "20MB": 20e6, "64KiB": 64 << 10, "1000000": 1e6, "0": 0, "0mbit": 0,
	} {
		if got, err := parseBandwidth(text); got != want || err != nil {
			t.Errorf("%q: %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "x", "-1", "-1mbit", "mbit", "1e3", "9999999999999gbit", "20Mb", "100kbit", "1"} {
		if got, err := parseBandwidth(text); err == nil {
			t.Errorf("%q is taken for %d", text, got)
		}
	}
}

func TestWANSchedule(t *testing.T) {
	var s Schedule
	if err := s.Set("22:00-06:00@UTC=unlimited, 12:00-13:00@UTC=50mbit,20:00-24:00@Asia/Tokyo=1MB"); err != nil {
		t.Fatal(err)
	}
	const otherwise = 7
	for at, want := range map[string]int64{
		"22:00": 0, "23:59": 0, "00:00": 0, "05:59": 0, "06:00": otherwise, "10:59": otherwise,
		"11:00": 1e6, "12:00": 50e6 / 8, "12:59": 50e6 / 8, "13:00": 1e6, "14:59": 1e6, "15:00": otherwise, "21:59": otherwise,
	} {
		now, err := time.Parse("2006-01-02 15:04", "2024-03-01 "+at)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.At(now, otherwise); got != want {
			t.Errorf("at %s: %d, want %d", at, got, want)
		}
	}
	var none Schedule
	if err := none.Set(""); err != nil || none.At(time.Now(), otherwise) != otherwise {
		t.Errorf("no windows: %v", err)
	}
	for text, want := range map[string]string{
		"22:00-06:00":                                   "want a window and its limit",
		"22:00=1MB":                                     "want two times",
		"22-06=1MB":                                     "not a time of day",
		"25:00-06:00=1MB":                               "not a time of day",
		"6:00-07:00=1MB":                                "not a time of day",
		"06:00-06:00=1MB":                               "start and end are equal",
		"06:00-07:00=fast":                              "want bytes per second",
		"06:00-07:00=1kbit":                             "too slow",
		"06:00-07:00@Nowhere/City=1MB":                  "not a time zone",
		"06:00-07:00@=1MB":                              "not a time zone",
		"06:00-08:00=1MB,07:59-09:00=2MB":               "at 07:59 it overlaps",
		"22:00-06:00=1MB,05:00-07:00=2MB":               "at 05:00 it overlaps",
		"22:00-06:00=1MB,":                              "want a window",
		"22:00-24:00=1MB,23:00-23:30@Local=1MB":         "at 23:00 it overlaps",
		"22:00-24:00=1MB,00:00-01:00=2MB,00:59-02:00=0": "at 00:59 it overlaps",
	} {
		if err := s.Set(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
	if s.At(time.Date(2000, 1, 1, 23, 0, 0, 0, time.UTC), otherwise) != 0 {
		t.Error("what is refused has an effect")
	}
}

func TestByteRate(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "1": 1, "1000": 1000, "1B": 1, "1kB": 1000, "1KB": 1000, "20MB": 20e6, "3GB": 3e9, "1KiB": 1 << 10, "512 MiB": 512 << 20, "2GiB": 2 << 30,
		"": -1, "B": -1, "-1": -1, "-1MB": -1, "1.5MB": 15e5, "1TB": 1e12, "1mb": 1e6, "MB": -1, "99999999999999999999": -1, "9000000000GiB": -1,
	} {
		var r Rate
		err := r.Set(text)
		if want < 0 {
			if err == nil {
				t.Errorf("%q is taken as %d", text, r)
			}
			continue
		}
		if err != nil || int64(r) != want {
			t.Errorf("%q: %d, %v; want %d", text, r, err, want)
		}
		var again Rate
		if err := again.Set(r.String()); err != nil || again != r {
			t.Errorf("%q is printed as %q, which is %d, %v", text, r.String(), again, err)
		}
	}
}
