// Package base has no code. The packages below it are helpers for all packages but artifact.
//
//	disk        durable files, free space, and the health of a disk; disk/fault has the failpoints
//	flight      one shared fetch for equal requests
//	retry       retries after transient faults of other hosts
//	egress      outgoing requests through a company's HTTP proxy
//	fairshare   limits for each client
//	task        semaphores, signals and recovered panics
//	bounded     limits for the size and the stalls of a stream
//	lru         a cache that is bounded in bytes
//	credential  secrets for other hosts, from files and GitHub Apps
//	textfile    text files in the encodings that editors write
//	units       sizes and durations as people write them
//	report      logs, metrics and progress bars
package base
