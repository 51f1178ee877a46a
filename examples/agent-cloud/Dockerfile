FROM node:26-alpine
COPY agent.mjs .
