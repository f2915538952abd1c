// Forwards IP packets between TUN devices. Host 10.77.SITE.N reaches its own site at once, and
// other sites through its uplink and their downlink. Each command on stdin gets one line back:
//   host DEVICE SITE N
//   lane SITE 0|1 DELAY_MS JITTER_MS LOSS_% KBIT QUEUE_MS    0 is up; KBIT 0 has no limit
//   count SITE                                               the bytes in both directions
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { SITES = 4, HOSTS = 16, UP = 0, DOWN = 1, TO_SITE = 18, TO_HOST = 19 };
typedef struct Packet { struct Packet *next; double due; int len; unsigned char ip[]; } Packet;
typedef struct {
  double delay, jitter, loss, kbit, queue, free_at;
  long bytes;
  Packet *head, *tail;
} Lane;

static Lane lanes[2][SITES];
static int devices[256][256], site_of[HOSTS], count = 1;
static struct pollfd fds[HOSTS] = {{STDIN_FILENO, POLLIN, 0}};

static double now_ms(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return t.tv_sec * 1e3 + t.tv_nsec / 1e6;
}

static void deliver(Packet *p) {
  if (write(devices[p->ip[TO_SITE]][p->ip[TO_HOST]], p->ip, p->len) < 0) warn("write");
  free(p);
}

// Packets leave a lane in order, whatever their jitter.
static void enter(Lane *lane, Packet *p, double now) {
  if (lane->free_at < now) lane->free_at = now;
  if (lane->kbit && lane->free_at - now > lane->queue) { free(p); return; }
  if (lane->kbit) lane->free_at += p->len * 8 / lane->kbit;
  lane->bytes += p->len;
  if (drand48() * 100 < lane->loss) { free(p); return; }
  p->due = lane->free_at + lane->delay + (2 * drand48() - 1) * lane->jitter;
  p->next = NULL;
  *(lane->head ? &lane->tail->next : &lane->head) = p;
  lane->tail = p;
}

static void command(void) {
  char text[200];
  unsigned site, n;
  int at;
  struct ifreq tun = {.ifr_flags = IFF_TUN | IFF_NO_PI};
  if (!fgets(text, sizeof text, stdin)) exit(0);
  if (sscanf(text, "host %15s %u %u", tun.ifr_name, &site, &n) == 3 && site < SITES && n < 256) {
    devices[site][n] = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (count == HOSTS || ioctl(devices[site][n], TUNSETIFF, &tun)) err(1, "no TUN device");
    site_of[count] = site;
    fds[count++] = (struct pollfd){devices[site][n], POLLIN, 0};
  } else if (sscanf(text, "lane %u %u%n", &site, &n, &at) == 2 && site < SITES && n <= DOWN) {
    Lane *l = &lanes[n][site];
    sscanf(text + at, "%lf %lf %lf %lf %lf", &l->delay, &l->jitter, &l->loss, &l->kbit, &l->queue);
  } else if (sscanf(text, "count %u", &site) == 1 && site < SITES) {
    printf("%ld", lanes[UP][site].bytes + lanes[DOWN][site].bytes);
  } else errx(1, "bad command: %s", text);
  puts("");
  fflush(stdout);
}

static void receive(int host) {
  unsigned char ip[2048];
  for (int len, burst = 0; burst < 256 && (len = read(fds[host].fd, ip, sizeof ip)) > 0; burst++) {
    if (len < 20 || ip[0] >> 4 != 4 || !devices[ip[TO_SITE]][ip[TO_HOST]]) continue;
    Packet *p = malloc(sizeof *p + len);
    if (!p) err(1, "malloc");
    memcpy(p->ip, ip, p->len = len);
    if (ip[TO_SITE] == site_of[host]) deliver(p);
    else enter(&lanes[UP][site_of[host]], p, now_ms());
  }
}

int main(void) {
  setvbuf(stdin, NULL, _IONBF, 0);
  srand48(getpid());
  for (;;) {
    double now = now_ms(), wait = 999;
    for (int way = UP; way <= DOWN; way++)
      for (Lane *lane = lanes[way]; lane < lanes[way] + SITES; lane++) {
        for (Packet *p; (p = lane->head) && p->due <= now;) {
          lane->head = p->next;
          if (way == DOWN) deliver(p);
          else enter(&lanes[DOWN][p->ip[TO_SITE]], p, p->due);
        }
        if (lane->head && lane->head->due - now < wait) wait = lane->head->due - now;
      }
    ppoll(fds, count, &(struct timespec){0, (wait < 0.3 ? 0.3 : wait) * 1e6}, NULL);
    for (int host = 1; host < count; host++)
      if (fds[host].revents) receive(host);
    if (fds[0].revents) command();
  }
}
