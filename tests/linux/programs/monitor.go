// Prints how long a goroutine waits for the only processor, while another one is stuck in a call or keeps busy.
package main

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
)

func report(name string, occupy func(isOver *int32)) {
	var isOver int32
	time.Sleep(time.Second)
	start := time.Now()
	go occupy(&isOver)
	time.Sleep(time.Millisecond)
	atomic.StoreInt32(&isOver, 1)
	fmt.Println(name, time.Since(start).Milliseconds())
}

func main() {
	runtime.GOMAXPROCS(1)
	report("stuck", func(*int32) { syscall.Nanosleep(&syscall.Timespec{Nsec: 500e6}, nil) })
	report("busy", func(isOver *int32) {
		for atomic.LoadInt32(isOver) == 0 {
			time.Now()
		}
	})
	for tick := 0; tick < 500; tick++ {
		time.Sleep(20 * time.Millisecond)
		syscall.Access("/", 0)
	}
}
