# An image of curia, from the tarball that scripts/package writes. docs/operating/containers.md has the commands.
# The base needs a C library at least as new as that of the machine that built the tarball.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS unpacked
ADD curia-*-linux-*.tar.gz /unpacked/

FROM ${BASE}
# HTTPS checks, JWT key servers and S3 are verified against the system's CAs.
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 8300 curia \
 && useradd --uid 8300 --gid curia --home-dir /var/lib/curia curia \
 && install -d -o curia -g curia -m 700 /var/lib/curia \
 && install -d -o curia -g curia -m 750 /var/log/curia \
 && install -d /etc/curia.d
COPY --from=unpacked /unpacked/curia-*/bin/curia /usr/local/bin/curia
COPY --from=unpacked /unpacked/curia-*/share/doc/curia/*LICENSE* /usr/local/share/doc/curia/
USER 8300:8300
VOLUME /var/lib/curia
EXPOSE 8300 8500 8600 8600/udp
ENTRYPOINT ["curia"]
CMD ["agent", "-config-dir=/etc/curia.d", "-data-dir=/var/lib/curia"]
