# An image on a full Debian base:  make package && docker build --file packaging/Dockerfile --tag quorate dist
FROM debian:12-slim
# A bootstrap mark in /etc/quorate would vanish with the container. Without its directory, dbStatus warns of that.
RUN --mount=type=bind,target=/packages \
    groupadd --gid 7500 quorate \
    && useradd --uid 7500 --gid quorate --home-dir /var/lib/quorate quorate \
    && apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates /packages/quorate_*_amd64.deb \
    && rm -rf /var/lib/apt/lists/* /etc/quorate/bootstrapped
# By number, so that Kubernetes can tell that it is not root.
USER 7500:7500
VOLUME /var/lib/quorate
EXPOSE 5432 7500 7510 7520
ENTRYPOINT ["/usr/lib/quorate/entrypoint"]
