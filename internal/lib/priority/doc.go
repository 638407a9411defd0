// Package priority sets how the kernel schedules a process that restarts copies. Such a process
// must get CPU time on a host whose cores are all busy, and should wake an idle host seldom.
package priority
