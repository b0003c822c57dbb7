// A DTLS client with mbedTLS: client PORT NAME KEY SUITE EXTENDED_SECRET MESSAGE
//
// It sends one message to a port of 127.0.0.1, and prints the answer. KEY, MESSAGE and the answer are hexadecimal.
// SUITE is the name of a cipher suite, or "all". EXTENDED_SECRET is "true" or "false". Errors and received alerts go to stderr.
#include <mbedtls/debug.h>
#include <mbedtls/error.h>
#include <mbedtls/net_sockets.h>
#include <mbedtls/psa_util.h>
#include <mbedtls/ssl.h>
#include <mbedtls/timing.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PORT = 1, NAME, KEY, SUITE, EXTENDED_SECRET, MESSAGE, ARGUMENT_COUNT };
enum { BYTES_MAX = 2048, LOG_LEVEL_OF_ALERTS = 2 };

static int checked(int result) {
  if (result >= 0) return result;
  char text[200];
  mbedtls_strerror(result, text, sizeof text);
  fprintf(stderr, "%s\n", text);
  exit(EXIT_FAILURE);
}

static size_t decode_hex(const char *text, unsigned char *bytes) {
  size_t count = 0;
  while (count < BYTES_MAX && sscanf(text + 2 * count, "%2hhx", &bytes[count]) == 1) count++;
  return count;
}

// Only the log of the library has the number of an alert.
static void log_alerts(void *stream, int level, const char *file, int line, const char *text) {
  if (strstr(text, "got an alert")) fprintf(stream, "%d %s:%d: %s", level, file, line, text);
}

static void configure(mbedtls_ssl_config *config, char **arguments) {
  static int suites[2];
  unsigned char key[BYTES_MAX];
  size_t key_length = decode_hex(arguments[KEY], key);
  mbedtls_ssl_config_init(config);
  checked(mbedtls_ssl_config_defaults(config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_DATAGRAM, MBEDTLS_SSL_PRESET_DEFAULT));
  checked(mbedtls_ssl_conf_psk(config, key, key_length, (unsigned char *)arguments[NAME], strlen(arguments[NAME])));
  mbedtls_ssl_conf_rng(config, mbedtls_psa_get_random, MBEDTLS_PSA_RANDOM_STATE);
  mbedtls_ssl_conf_extended_master_secret(config, strcmp(arguments[EXTENDED_SECRET], "true") == 0);
  mbedtls_ssl_conf_dbg(config, log_alerts, stderr);
  mbedtls_debug_set_threshold(LOG_LEVEL_OF_ALERTS);
  if (strcmp(arguments[SUITE], "all") != 0) {
    suites[0] = mbedtls_ssl_get_ciphersuite_id(arguments[SUITE]);
    if (suites[0] == 0) checked(MBEDTLS_ERR_SSL_BAD_CONFIG);
    mbedtls_ssl_conf_ciphersuites(config, suites);
  }
}

static void exchange(mbedtls_ssl_context *connection, const char *message) {
  unsigned char bytes[BYTES_MAX];
  int result;
  do result = mbedtls_ssl_handshake(connection);
  while (result == MBEDTLS_ERR_SSL_WANT_READ);
  checked(result);
  checked(mbedtls_ssl_write(connection, bytes, decode_hex(message, bytes)));
  do result = mbedtls_ssl_read(connection, bytes, sizeof bytes);
  while (result == MBEDTLS_ERR_SSL_WANT_READ);
  int length = checked(result);
  for (int index = 0; index < length; index++) printf("%02x", bytes[index]);
  checked(mbedtls_ssl_close_notify(connection));
}

int main(int count, char **arguments) {
  if (count != ARGUMENT_COUNT) checked(MBEDTLS_ERR_SSL_BAD_INPUT_DATA);
  checked(psa_crypto_init());
  mbedtls_ssl_config config;
  configure(&config, arguments);

  mbedtls_net_context udp;
  mbedtls_net_init(&udp);
  checked(mbedtls_net_connect(&udp, "127.0.0.1", arguments[PORT], MBEDTLS_NET_PROTO_UDP));

  mbedtls_ssl_context connection;
  mbedtls_timing_delay_context timer;
  mbedtls_ssl_init(&connection);
  checked(mbedtls_ssl_setup(&connection, &config));
  mbedtls_ssl_set_bio(&connection, &udp, mbedtls_net_send, NULL, mbedtls_net_recv_timeout);
  mbedtls_ssl_set_timer_cb(&connection, &timer, mbedtls_timing_set_delay, mbedtls_timing_get_delay);
  exchange(&connection, arguments[MESSAGE]);
  return EXIT_SUCCESS;
}
